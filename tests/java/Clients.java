import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Objects;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import org.apache.rocketmq.client.consumer.DefaultLitePullConsumer;
import org.apache.rocketmq.client.consumer.DefaultMQPullConsumer;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.PullCallback;
import org.apache.rocketmq.client.consumer.PullResult;
import org.apache.rocketmq.client.consumer.PullStatus;
import org.apache.rocketmq.client.consumer.listener.ConsumeOrderlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerOrderly;
import org.apache.rocketmq.client.exception.MQBrokerException;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.client.producer.SendCallback;
import org.apache.rocketmq.client.producer.SendResult;
import org.apache.rocketmq.client.producer.SendStatus;
import org.apache.rocketmq.common.TopicConfig;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.common.message.MessageQueue;
import org.apache.rocketmq.tools.admin.DefaultMQAdminExt;

/**
 * Clients NAME_SERVER BROKER: uses Apache's clients for every operation of the embedded broker, and fails at the first
 * difference from a real broker. The broker has the name broker-0 and the topics "sent", "pulled", "polled", "shared" and
 * "ordered", each with one queue. The checks may run in any order.
 */
public class Clients {
    private static final long PATIENCE_MS = 30_000;

    private final String nameServer;
    private final String broker;
    private final DefaultMQProducer producer = new DefaultMQProducer("senders");

    private Clients(String nameServer, String broker) {
        this.nameServer = nameServer;
        this.broker = broker;
    }

    public static void main(String[] args) throws Exception {
        Clients clients = new Clients(args[0], args[1]);
        clients.producer.setNamesrvAddr(args[0]);
        clients.producer.setMqClientApiTimeout((int) PATIENCE_MS);
        // A retry on a busy machine would store a message twice.
        clients.producer.setSendMsgTimeout((int) PATIENCE_MS);
        clients.producer.start();
        clients.producerSendsInEachWayAndFindsWhatItSent();
        clients.pullConsumerIsToldWhereEachOffsetLeads();
        clients.pullConsumerIsAnsweredWhenAMessageArrives();
        clients.pullConsumerCommitsOffsets();
        clients.litePullConsumerReadsWhatItIsAssigned();
        clients.litePullConsumerSharesASubscription();
        clients.pushConsumerLocksItsQueue();
        clients.adminClientCreatesAndExamines();
        clients.whatIsNotServedIsNamed();
    }

    private void producerSendsInEachWayAndFindsWhatItSent() throws Exception {
        Message first = message("sent", "fruit", "first");
        first.setKeys("k1 k2");
        first.putUserProperty("colour", "red");
        SendResult sync = producer.send(first);
        expect(SendStatus.SEND_OK, sync.getSendStatus());
        expect(new MessageQueue("sent", "broker-0", 0), sync.getMessageQueue());
        expect(0L, sync.getQueueOffset());

        CompletableFuture<SendResult> async = new CompletableFuture<>();
        // Long enough for compression.
        String large = String.join("", Collections.nCopies(2_000, "second"));
        producer.send(message("sent", "fruit", large), new SendCallback() {
            @Override
            public void onSuccess(SendResult result) {
                async.complete(result);
            }

            @Override
            public void onException(Throwable failure) {
                async.completeExceptionally(failure);
            }
        });
        expect(1L, async.get(PATIENCE_MS, TimeUnit.MILLISECONDS).getQueueOffset());
        producer.sendOneway(message("sent", "fruit", "third"));
        eventually(3L, () -> producer.maxOffset(sync.getMessageQueue()));

        for (String id : List.of(sync.getMsgId(), sync.getOffsetMsgId())) {
            MessageExt found = producer.viewMessage("sent", id);
            expect("first", body(found));
            expect("red", found.getUserProperty("colour"));
            expect(sync.getMsgId(), found.getMsgId());
        }
        expect(large, body(producer.viewMessage("sent", async.get().getMsgId())));
        long now = System.currentTimeMillis();
        var byKey = producer.queryMessage("sent", "k2", 10, 0, now + PATIENCE_MS);
        expect(List.of("first"), bodies(byKey.getMessageList()));
        expect(true, byKey.getIndexLastUpdateTimestamp() >= byKey.getMessageList().get(0).getStoreTimestamp());
    }

    private void pullConsumerIsToldWhereEachOffsetLeads() throws Exception {
        long before = System.currentTimeMillis();
        for (String tag : List.of("a", "b", "c")) {
            producer.send(message("pulled", tag, tag));
        }
        DefaultMQPullConsumer consumer = pullConsumer("pullers");
        MessageQueue queue = onlyOne(consumer.fetchSubscribeMessageQueues("pulled"));
        expect(0L, consumer.minOffset(queue));
        expect(3L, consumer.maxOffset(queue));
        expect(0L, consumer.searchOffset(queue, before));
        expect(3L, consumer.searchOffset(queue, before + 3_600_000));
        expect(true, consumer.earliestMsgStoreTime(queue) >= before);

        expectPull(consumer.pull(queue, "*", 0, 2), PullStatus.FOUND, 2, "a", "b");
        expectPull(consumer.pull(queue, "a || c", 0, 32), PullStatus.FOUND, 3, "a", "c");
        expectPull(consumer.pull(queue, "d", 1, 32), PullStatus.NO_MATCHED_MSG, 3);
        expectPull(consumer.pull(queue, "*", 3, 32), PullStatus.NO_NEW_MSG, 3);
        expectPull(consumer.pull(queue, "*", 9, 32), PullStatus.OFFSET_ILLEGAL, 3);
        MessageExt last = consumer.pull(queue, "c", 0, 32).getMsgFoundList().get(0);
        expect("2 of 0 to 3", last.getQueueOffset() + " of " + last.getProperty("MIN_OFFSET") + " to "
            + last.getProperty("MAX_OFFSET"));
    }

    private void pullConsumerIsAnsweredWhenAMessageArrives() throws Exception {
        DefaultMQPullConsumer consumer = pullConsumer("waiters");
        MessageQueue queue = onlyOne(consumer.fetchSubscribeMessageQueues("pulled"));
        long end = consumer.maxOffset(queue);
        CompletableFuture<PullResult> held = new CompletableFuture<>();
        consumer.pullBlockIfNotFound(queue, "wanted", end, 32, new PullCallback() {
            @Override
            public void onSuccess(PullResult result) {
                held.complete(result);
            }

            @Override
            public void onException(Throwable failure) {
                held.completeExceptionally(failure);
            }
        });
        producer.send(message("pulled", "wanted", "this one"));
        expectPull(held.get(PATIENCE_MS, TimeUnit.MILLISECONDS), PullStatus.FOUND, end + 1, "this one");
        consumer.setBrokerSuspendMaxTimeMillis(100);
        expectPull(consumer.pullBlockIfNotFound(queue, "*", end + 1, 32), PullStatus.NO_NEW_MSG, end + 1);
    }

    private void pullConsumerCommitsOffsets() throws Exception {
        DefaultMQPullConsumer consumer = pullConsumer("committers");
        MessageQueue queue = onlyOne(consumer.fetchSubscribeMessageQueues("pulled"));
        expect(0L, consumer.fetchConsumeOffset(queue, true));
        consumer.getOffsetStore().updateConsumeOffsetToBroker(queue, 2, false);
        expect(2L, consumer.fetchConsumeOffset(queue, true));
        expect(0L, pullConsumer("others").fetchConsumeOffset(queue, true));
    }

    private void litePullConsumerReadsWhatItIsAssigned() throws Exception {
        for (int number = 0; number < 4; number++) {
            producer.send(message("polled", "t", "p" + number));
        }
        DefaultLitePullConsumer consumer = litePullConsumer("pollers");
        consumer.start();
        MessageQueue queue = onlyOne(consumer.fetchMessageQueues("polled"));
        consumer.assign(List.of(queue));
        // Receives everything first, because messages on their way are still delivered after a seek.
        expect(List.of("p0", "p1", "p2", "p3"), poll(consumer, 4));
        consumer.seek(queue, 1);
        expect(List.of("p1", "p2", "p3"), poll(consumer, 3));
        consumer.commitSync();
        expect(4L, consumer.committed(queue));
        consumer.seekToBegin(queue);
        expect(List.of("p0", "p1", "p2", "p3"), poll(consumer, 4));
        consumer.seekToEnd(queue);
        producer.send(message("polled", "t", "p4"));
        expect(List.of("p4"), poll(consumer, 1));
        expect(5L, consumer.offsetForTimestamp(queue, System.currentTimeMillis() + 3_600_000));
        consumer.commitSync();
        // Commits the offsets without waiting for a response.
        consumer.shutdown();
        eventually(5L, () -> pullConsumer("pollers").fetchConsumeOffset(queue, true));
    }

    private void litePullConsumerSharesASubscription() throws Exception {
        for (String tag : List.of("yes", "no", "yes")) {
            producer.send(message("shared", tag, tag));
        }
        DefaultLitePullConsumer consumer = litePullConsumer("sharers");
        consumer.subscribe("shared", "yes");
        consumer.start();
        expect(List.of("yes", "yes"), poll(consumer, 2));
    }

    private void pushConsumerLocksItsQueue() throws Exception {
        DefaultMQPushConsumer consumer = new DefaultMQPushConsumer("listeners");
        consumer.setNamesrvAddr(nameServer);
        consumer.setMqClientApiTimeout((int) PATIENCE_MS);
        consumer.setInstanceName("listeners");
        consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        consumer.subscribe("ordered", "x || y");
        List<String> heard = Collections.synchronizedList(new ArrayList<>());
        consumer.registerMessageListener((MessageListenerOrderly) (messages, context) -> {
            heard.addAll(bodies(messages));
            return ConsumeOrderlyStatus.SUCCESS;
        });
        PushConsumers.start(consumer);
        for (String tag : List.of("x", "z", "y", "x")) {
            producer.send(message("ordered", tag, tag));
        }
        eventually(List.of("x", "y", "x"), () -> List.copyOf(heard));
    }

    private void adminClientCreatesAndExamines() throws Exception {
        DefaultMQAdminExt admin = admin();
        var cluster = admin.examineBrokerClusterInfo();
        expect(broker, cluster.getBrokerAddrTable().get("broker-0").selectBrokerAddr());

        admin.createAndUpdateTopicConfig(broker, new TopicConfig("made", 2, 3, 6));
        var route = admin.examineTopicRouteInfo("made");
        expect(2, route.getQueueDatas().get(0).getReadQueueNums());
        expect(3, route.getQueueDatas().get(0).getWriteQueueNums());
        expect(broker, route.getBrokerDatas().get(0).selectBrokerAddr());
        expect(true, admin.fetchAllTopicList().getTopicList().containsAll(List.of("made", "sent", "TBW102")));

        MessageQueue second = new MessageQueue("made", "broker-0", 1);
        producer.send(message("made", "t", "one"), second);
        var offsets = admin.examineTopicStats("made").getOffsetTable();
        expect(3, offsets.size());
        expect("0 to 1", offsets.get(second).getMinOffset() + " to " + offsets.get(second).getMaxOffset());
        expect(true, offsets.get(second).getLastUpdateTimestamp() > 0);
        expect(1L, admin.maxOffset(second));
        expect(0L, admin.minOffset(second));
    }

    private void whatIsNotServedIsNamed() throws Exception {
        expectUnsupported("26", () -> admin().getBrokerConfig(broker));
    }

    private DefaultMQPullConsumer pullConsumer(String group) throws Exception {
        DefaultMQPullConsumer consumer = new DefaultMQPullConsumer(group);
        consumer.setNamesrvAddr(nameServer);
        consumer.setMqClientApiTimeout((int) PATIENCE_MS);
        consumer.setInstanceName(group + System.nanoTime());
        consumer.start();
        return consumer;
    }

    private DefaultLitePullConsumer litePullConsumer(String group) {
        DefaultLitePullConsumer consumer = new DefaultLitePullConsumer(group);
        consumer.setNamesrvAddr(nameServer);
        consumer.setMqClientApiTimeout((int) PATIENCE_MS);
        consumer.setInstanceName(group);
        consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        consumer.setAutoCommit(false);
        return consumer;
    }

    private DefaultMQAdminExt admin() throws Exception {
        DefaultMQAdminExt admin = new DefaultMQAdminExt(PATIENCE_MS);
        admin.setNamesrvAddr(nameServer);
        admin.setMqClientApiTimeout((int) PATIENCE_MS);
        admin.setInstanceName("admin" + System.nanoTime());
        admin.start();
        return admin;
    }

    /** Returns the bodies of the next {@code count} messages. */
    private static List<String> poll(DefaultLitePullConsumer consumer, int count) {
        List<String> polled = new ArrayList<>();
        for (long end = now() + PATIENCE_MS; polled.size() < count && now() < end; ) {
            polled.addAll(bodies(consumer.poll(1_000)));
        }
        return polled;
    }

    private static void expectPull(PullResult result, PullStatus status, long next, String... bodies) {
        expect(status, result.getPullStatus());
        expect(next, result.getNextBeginOffset());
        expect(0L, result.getMinOffset());
        expect(List.of(bodies), result.getMsgFoundList() == null ? List.of() : bodies(result.getMsgFoundList()));
    }

    private static void expectUnsupported(String code, Action<?> action) throws Exception {
        try {
            action.run();
        } catch (MQBrokerException refusal) {
            expect(3, refusal.getResponseCode());
            expect("request type " + code + " not supported", refusal.getErrorMessage());
            return;
        }
        throw new AssertionError(code + " got a response");
    }

    /** Waits for the effect of a background task. */
    private static <T> void eventually(T expected, Action<T> actual) throws Exception {
        long end = now() + PATIENCE_MS;
        while (!expected.equals(actual.run()) && now() < end) {
            Thread.sleep(10);
        }
        expect(expected, actual.run());
    }

    private static void expect(Object expected, Object actual) {
        if (!Objects.equals(expected, actual)) {
            throw new AssertionError("expected " + expected + ", got " + actual);
        }
    }

    private static <T> T onlyOne(Iterable<T> all) {
        return all.iterator().next();
    }

    private static long now() {
        return TimeUnit.NANOSECONDS.toMillis(System.nanoTime());
    }

    private static Message message(String topic, String tag, String body) {
        return new Message(topic, tag, body.getBytes(StandardCharsets.UTF_8));
    }

    private static List<String> bodies(List<MessageExt> messages) {
        List<String> bodies = new ArrayList<>();
        messages.forEach(message -> bodies.add(body(message)));
        return bodies;
    }

    private static String body(MessageExt message) {
        return new String(message.getBody(), StandardCharsets.UTF_8);
    }

    private interface Action<T> {
        T run() throws Exception;
    }
}
