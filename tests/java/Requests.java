import java.nio.charset.StandardCharsets;
import java.util.List;
import org.apache.rocketmq.acl.common.AclClientRPCHook;
import org.apache.rocketmq.acl.common.SessionCredentials;
import org.apache.rocketmq.client.ClientConfig;
import org.apache.rocketmq.client.consumer.DefaultLitePullConsumer;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.MessageSelector;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.ConsumeOrderlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.consumer.listener.MessageListenerOrderly;
import org.apache.rocketmq.client.consumer.store.ReadOffsetType;
import org.apache.rocketmq.client.exception.MQClientException;
import org.apache.rocketmq.client.impl.MQClientManager;
import org.apache.rocketmq.client.impl.factory.MQClientInstance;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.client.producer.LocalTransactionState;
import org.apache.rocketmq.client.producer.TransactionListener;
import org.apache.rocketmq.client.producer.TransactionMQProducer;
import org.apache.rocketmq.client.utils.MessageUtil;
import org.apache.rocketmq.common.TopicConfig;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.common.message.MessageQueue;
import org.apache.rocketmq.tools.admin.DefaultMQAdminExt;

/** Requests ADMIN PRODUCE PULL SQL REPLY MEMBER ORDERLY: acts out the situations of tests/apache/common/as_java/situations.rs, each at its name server. */
public class Requests {
    private static final String NAME = "compared-java";
    private static final int PATIENCE_MS = 20_000;

    public static void main(String[] args) throws Exception {
        admin(args[0]);
        produce(args[1]);
        pull(args[2]);
        sql(args[3]);
        reply(args[4]);
        member(args[5]);
        orderly(args[6]);
    }

    private static void admin(String nameServer) throws Exception {
        var signer = new AclClientRPCHook(new SessionCredentials("access", "secret"));
        var admin = at(nameServer, new DefaultMQAdminExt(signer, PATIENCE_MS));
        admin.start();
        String broker = admin.examineBrokerClusterInfo().getBrokerAddrTable().get("broker-a").selectBrokerAddr();
        admin.createAndUpdateTopicConfig(broker, new TopicConfig(NAME + "-new", 2, 2, 6));
        admin.fetchAllTopicList();
        var queue = new MessageQueue(NAME, "broker-a", 0);
        admin.minOffset(queue);
        admin.maxOffset(queue);
        admin.searchOffset(queue, 1_000);
        admin.updateConsumeOffset(broker, NAME, queue, 0);
    }

    private static void produce(String nameServer) throws Exception {
        var producer = at(nameServer, new TransactionMQProducer(NAME));
        producer.setSendMsgTimeout(PATIENCE_MS);
        producer.setTransactionListener(new TransactionListener() {
            public LocalTransactionState executeLocalTransaction(Message message, Object state) {
                return (LocalTransactionState) state;
            }

            public LocalTransactionState checkLocalTransaction(MessageExt message) {
                return LocalTransactionState.UNKNOW;
            }
        });
        producer.start();
        Message full = message("full");
        full.setTags("paid");
        full.setKeys(List.of("one", "two"));
        full.setFlag(7);
        String id = producer.send(full).getMsgId();
        instance(producer).sendHeartbeatToAllBrokerWithLock();
        producer.sendOneway(message("oneway"));
        Message delayed = message("level");
        delayed.setDelayTimeLevel(18);
        producer.send(delayed);
        Message large = message("compressed");
        large.setBody(new byte[10_000]);
        producer.send(large);
        producer.send(message("sharded"), (queues, message, key) -> queues.get(0), "key");
        List<Message> batch = List.of(message("first"), message("second"));
        batch.forEach(message -> message.setTags("batched"));
        producer.send(batch);
        producer.sendMessageInTransaction(message("half"), LocalTransactionState.COMMIT_MESSAGE);
        producer.sendMessageInTransaction(message("half"), LocalTransactionState.ROLLBACK_MESSAGE);
        try {
            instance(producer).getMQAdminImpl().queryMessageByUniqKey(NAME, id);
        } catch (MQClientException notIndexedYet) {
            // Only the request matters.
        }
        producer.shutdown();
    }

    private static void pull(String nameServer) throws Exception {
        var consumer = at(nameServer, new DefaultLitePullConsumer(NAME));
        consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        consumer.subscribe(NAME, "paid || sent");
        consumer.start();
        do {
            instance(consumer).sendHeartbeatToAllBrokerWithLock();
            instance(consumer).rebalanceImmediately();
        } while (consumer.poll(500).isEmpty());
        consumer.commitSync();
        consumer.shutdown();
    }

    private static void sql(String nameServer) throws Exception {
        var consumer = at(nameServer, new DefaultMQPushConsumer(NAME + "-sql"));
        consumer.subscribe(NAME, MessageSelector.bySql("colour == 'red'"));
        consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> null);
        try {
            PushConsumers.start(consumer);
            throw new IllegalStateException("the broker has accepted an invalid filter");
        } catch (MQClientException refused) {
            consumer.shutdown();
        }
    }

    private static void reply(String nameServer) throws Exception {
        var producer = at(nameServer, new DefaultMQProducer(NAME));
        producer.start();
        var consumer = at(nameServer, new DefaultMQPushConsumer(NAME + "-reply"));
        consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        consumer.subscribe(NAME, "request");
        consumer.registerMessageListener((MessageListenerConcurrently) (requests, context) -> {
            try {
                producer.send(MessageUtil.createReplyMessage(requests.get(0), requests.get(0).getBody()), PATIENCE_MS);
            } catch (Exception failure) {
                failure.printStackTrace();
            }
            return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
        });
        PushConsumers.start(consumer);
        Message request = message("request");
        request.setTags("request");
        producer.request(request, 3 * PATIENCE_MS);
    }

    private static void member(String nameServer) throws Exception {
        var consumer = at(nameServer, new DefaultMQPushConsumer(NAME + "-member"));
        consumer.subscribe(NAME, "paid || sent");
        consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
            if (messages.get(0).getReconsumeTimes() == 0) {
                context.setDelayLevelWhenNextConsume(1);
                return ConsumeConcurrentlyStatus.RECONSUME_LATER;
            }
            return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
        });
        PushConsumers.start(consumer);
        // The shutdown commits only the offsets in this store, which learns of a message some time after its listener has returned.
        for (String topic : List.of(NAME, "%RETRY%" + NAME + "-member")) {
            var queue = new MessageQueue(topic, "broker-a", 0);
            while (consumer.getOffsetStore().readOffset(queue, ReadOffsetType.READ_FROM_MEMORY) < 1) {
                instance(consumer).updateTopicRouteInfoFromNameServer();
                instance(consumer).rebalanceImmediately();
                Thread.sleep(100);
            }
        }
        consumer.shutdown();
    }

    private static void orderly(String nameServer) throws Exception {
        var consumer = at(nameServer, new DefaultMQPushConsumer(NAME + "-member"));
        consumer.subscribe(NAME, "paid || sent");
        consumer.registerMessageListener((MessageListenerOrderly) (messages, context) -> ConsumeOrderlyStatus.SUCCESS);
        PushConsumers.start(consumer);
        while (consumer.getDefaultMQPushConsumerImpl().getRebalanceImpl().getProcessQueueTable().size() < 2) {
            instance(consumer).rebalanceImmediately();
            Thread.sleep(100);
        }
        consumer.shutdown();
    }

    private static <T extends ClientConfig> T at(String nameServer, T client) {
        client.setNamesrvAddr(nameServer);
        client.setMqClientApiTimeout(PATIENCE_MS);
        return client;
    }

    private static MQClientInstance instance(ClientConfig client) {
        return MQClientManager.getInstance().getOrCreateMQClientInstance(client);
    }

    private static Message message(String kind) {
        Message message = new Message(NAME, "body".getBytes(StandardCharsets.UTF_8));
        message.putUserProperty("kind", kind);
        return message;
    }
}
