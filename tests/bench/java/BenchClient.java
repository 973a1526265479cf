import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.lang.reflect.Field;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Instant;
import java.util.Arrays;
import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.atomic.AtomicLong;
import java.util.stream.IntStream;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.impl.consumer.ConsumeMessageService;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.client.producer.LocalTransactionState;
import org.apache.rocketmq.client.producer.MessageQueueSelector;
import org.apache.rocketmq.client.producer.SendCallback;
import org.apache.rocketmq.client.producer.SendResult;
import org.apache.rocketmq.client.producer.SendStatus;
import org.apache.rocketmq.client.producer.TransactionListener;
import org.apache.rocketmq.client.producer.TransactionMQProducer;
import org.apache.rocketmq.client.producer.selector.SelectMessageQueueByHash;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.common.message.MessageRequestMode;

/**
 * Apache's Java client as a client of the benchmark. Each line of the input has the role and the options of one run, and
 * gets a measurement as its response. An instance is one run.
 */
@SuppressWarnings("deprecation")
public abstract class BenchClient {
    private static final String TOPIC = "BenchTopic";
    private static final int QUEUES = 4;
    private static final int LIMIT_MILLIS = 30_000;
    /** One message in this many is timed. */
    private static final int TIMED = 7;

    /** Runs with the same role and server share this producer. Consumers share its connections. */
    private static DefaultMQProducer producer;
    private static String roleAndServer;
    private static int instances;

    /** Messages that were stored, or received. */
    final AtomicLong completed = new AtomicLong();
    private final ConcurrentLinkedQueue<Long> times = new ConcurrentLinkedQueue<>();
    private volatile boolean measuring;
    volatile boolean stopped;

    /** Begins the load. */
    abstract void start() throws Exception;

    /** Waits for the end of the load, which has been stopped. */
    abstract void finish() throws Exception;

    public static void main(String[] arguments) {
        try (BufferedReader input = new BufferedReader(new InputStreamReader(System.in))) {
            for (String line; (line = input.readLine()) != null; ) {
                System.out.println(run(line.split(" ")));
            }
        } catch (Throwable failure) {
            fail(failure);
        }
        // A regular end of the client takes seconds.
        Runtime.getRuntime().halt(0);
    }

    private static String run(String[] words) throws Exception {
        Map<String, String> options = new HashMap<>();
        for (int i = 1; i + 1 < words.length; i += 2) {
            options.put(words[i], words[i + 1]);
        }
        connect(words[0], options.get("--server"));
        BenchClient bench = create(words[0], options);
        bench.start();
        Thread.sleep(Long.parseLong(options.get("--warm-up-ms")));
        String measurement = bench.measure(Long.parseLong(options.get("--millis")));
        bench.finish();
        return measurement;
    }

    private static void connect(String role, String server) throws Exception {
        if ((role + server).equals(roleAndServer)) {
            return;
        }
        roleAndServer = role + server;
        if (producer != null) {
            producer.shutdown();
        }
        producer = role.equals("transactions") ? Committing.newProducer() : new DefaultMQProducer("bench-producers");
        producer.setAutoBatch(role.equals("batching-producer"));
        if (role.equals("compressing-producer")) {
            producer.setCompressMsgBodyOverHowmuch(1);
        }
        producer.setNamesrvAddr(server);
        // A cold JVM can exceed the default of three seconds.
        producer.setSendMsgTimeout(LIMIT_MILLIS);
        producer.setMqClientApiTimeout(LIMIT_MILLIS);
        producer.setInstanceName("bench-" + ProcessHandle.current().pid() + "-" + instances++);
        producer.start();
    }

    private static BenchClient create(String role, Map<String, String> options) {
        int inFlight = Integer.parseInt(options.get("--in-flight"));
        return switch (role) {
            case "producer", "batching-producer" -> new Producing(inFlight, body(options));
            case "compressing-producer" -> new Producing(inFlight, json(options));
            case "ordered-producer" -> new Ordering(body(options));
            case "transactions" -> new Committing(inFlight, body(options));
            case "consumer" -> new Consuming(options, false);
            case "tuned-consumer" -> new Consuming(options, false).tuned();
            case "pop-consumer" -> new Consuming(options, true);
            default -> throw new IllegalArgumentException(role);
        };
    }

    /** An empty line announces the first response. */
    static void announce() {
        System.out.println();
    }

    /** The body of each message that is sent. */
    static byte[] body(Map<String, String> options) {
        byte[] body = new byte[Integer.parseInt(options.get("--body"))];
        Arrays.fill(body, (byte) '.');
        return body;
    }

    /** The same JSON as that of the other client. */
    static byte[] json(Map<String, String> options) {
        int length = Integer.parseInt(options.get("--body"));
        StringBuilder text = new StringBuilder("[");
        for (int order = 1; text.length() < length; order++) {
            int amount = order * 7_919 % 10_000;
            text.append("{\"order\":").append(order).append(",\"customer\":\"C-").append(amount * 31 % 100_000)
                .append("\",\"amount\":").append(amount).append(",\"paid\":").append(amount % 3 == 0).append("},");
        }
        return text.substring(0, length).getBytes(StandardCharsets.UTF_8);
    }

    private String measure(long millis) throws Exception {
        measuring = true;
        long[] from = Clocks.now();
        long count = completed.get();
        Thread.sleep(millis);
        long[] to = Clocks.now();
        count = completed.get() - count;
        stopped = true;
        long[] sorted = times.stream().mapToLong(Long::longValue).sorted().toArray();
        return String.format(
            "{\"requests\":%d,\"wall_ns\":%d,\"cpu_ns\":%d,\"jit_ns\":%d,\"p50_ns\":%d,\"p99_ns\":%d,\"threads\":%d,\"peak_rss_bytes\":%d}",
            count, to[0] - from[0], to[1] - from[1], to[2] - from[2], percentile(sorted, 50), percentile(sorted, 99),
            status("Threads:"), status("VmHWM:") * 1024);
    }

    /** Ends the process, which its other threads would keep running. */
    static void fail(Throwable failure) {
        failure.printStackTrace();
        Runtime.getRuntime().halt(1);
    }

    /** Adds a time to the percentiles. */
    void record(long nanos) {
        if (measuring) {
            times.add(nanos);
        }
    }

    private static long percentile(long[] sorted, int percent) {
        return sorted.length == 0 ? 0 : sorted[sorted.length * percent / 100];
    }

    /** A number in /proc/self/status, which counts all threads and not only those of Java. */
    private static long status(String name) throws IOException {
        String text = Files.readString(Path.of("/proc/self/status"));
        return Long.parseLong(text.substring(text.indexOf(name) + name.length()).trim().split("\\s")[0]);
    }

    /** Senders that each have one message in flight. */
    private abstract static class Sending extends BenchClient {
        final byte[] body;
        final CountDownLatch running;
        private final int senders;

        Sending(int senders, byte[] body) {
            this.senders = senders;
            this.body = body;
            running = new CountDownLatch(senders);
        }

        abstract void startSender(int sender);

        @Override
        void start() throws Exception {
            producer.send(new Message(TOPIC, body));
            announce();
            IntStream.range(0, senders).forEach(this::startSender);
        }

        @Override
        void finish() throws InterruptedException {
            running.await();
        }

        void count(SendResult result, long start) {
            if (result.getSendStatus() != SendStatus.SEND_OK) {
                fail(new IllegalStateException(result.toString()));
            }
            if (completed.incrementAndGet() % TIMED == 0) {
                record(System.nanoTime() - start);
            }
        }

        /** Starts a thread that makes one synchronous call after the other. */
        void startThread(Call call) {
            new Thread(() -> {
                try {
                    for (int number = 0; !stopped; number++) {
                        long start = System.nanoTime();
                        count(call.send(number), start);
                    }
                    running.countDown();
                } catch (Exception failure) {
                    fail(failure);
                }
            }).start();
        }
    }

    private interface Call {
        SendResult send(int number) throws Exception;
    }

    /** Each callback sends the next message. */
    private static final class Producing extends Sending {
        Producing(int inFlight, byte[] body) {
            super(inFlight, body);
        }

        @Override
        void startSender(int sender) {
            send();
        }

        private void send() {
            long start = System.nanoTime();
            SendCallback callback = new SendCallback() {
                @Override
                public void onSuccess(SendResult result) {
                    count(result, start);
                    if (stopped) {
                        running.countDown();
                    } else {
                        send();
                    }
                }

                @Override
                public void onException(Throwable failure) {
                    fail(failure);
                }
            };
            try {
                producer.send(new Message(TOPIC, body), callback);
            } catch (Exception failure) {
                fail(failure);
            }
        }
    }

    /** One thread for each queue sends the keys of that queue in turn. */
    private static final class Ordering extends Sending {
        private static final int KEYS = 1_000;
        private static final MessageQueueSelector BY_HASH = new SelectMessageQueueByHash();

        Ordering(byte[] body) {
            super(QUEUES, body);
        }

        @Override
        void startSender(int queue) {
            String[] keys = IntStream.range(0, KEYS).mapToObj(number -> "key-" + number)
                .filter(key -> Math.abs(key.hashCode() % QUEUES) == queue).toArray(String[]::new);
            startThread(number -> {
                String key = keys[number % keys.length];
                Message message = new Message(TOPIC, body);
                message.getProperties().put("__SHARDINGKEY", key);
                return producer.send(message, BY_HASH, key);
            });
        }
    }

    /** Each thread commits one transaction after the other, because a call returns at the end of its transaction. */
    private static final class Committing extends Sending {
        Committing(int inFlight, byte[] body) {
            super(inFlight, body);
        }

        static DefaultMQProducer newProducer() {
            TransactionMQProducer committing = new TransactionMQProducer("bench-producers");
            committing.setTransactionListener(new TransactionListener() {
                @Override
                public LocalTransactionState executeLocalTransaction(Message message, Object argument) {
                    return LocalTransactionState.COMMIT_MESSAGE;
                }

                @Override
                public LocalTransactionState checkLocalTransaction(MessageExt message) {
                    return LocalTransactionState.COMMIT_MESSAGE;
                }
            });
            return committing;
        }

        @Override
        void startSender(int sender) {
            startThread(number -> producer.sendMessageInTransaction(new Message(TOPIC, body), null));
        }
    }

    /** Receives the messages of a topic with a new group, which begins with the first message. */
    private static final class Consuming extends BenchClient {
        private static int groups;

        private final String group = "bench-consumers-" + ProcessHandle.current().pid() + "-" + groups++;
        private final DefaultMQPushConsumer consumer = new DefaultMQPushConsumer(group);
        private final String broker;
        private final String topic;
        private final String tag;
        private final boolean pops;

        Consuming(Map<String, String> options, boolean pops) {
            broker = options.get("--broker");
            topic = options.getOrDefault("--timed-topic", TOPIC);
            tag = options.getOrDefault("--tag", "*");
            this.pops = pops;
        }

        /** The largest pulls that the client allows, a buffer that does not stop them, and fewer calls of the listener. */
        Consuming tuned() {
            consumer.setPullBatchSize(1_024);
            consumer.setPullBatchSizeInBytes(4 << 20);
            consumer.setPullThresholdForQueue(8_192);
            consumer.setConsumeConcurrentlyMaxSpan(65_535);
            consumer.setConsumeMessageBatchMaxSize(32);
            return this;
        }

        @Override
        void start() throws Exception {
            long start = now();
            CountDownLatch received = new CountDownLatch(1);
            if (pops) {
                producer.getDefaultMQProducerImpl().getMqClientFactory().getMQClientAPIImpl()
                    .setMessageRequestMode(broker, topic, group, MessageRequestMode.POP, 0, LIMIT_MILLIS);
                consumer.setClientRebalance(false);
            }
            consumer.setNamesrvAddr(producer.getNamesrvAddr());
            consumer.setInstanceName(producer.getInstanceName());
            consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
            consumer.setAwaitTerminationMillisWhenShutdown(LIMIT_MILLIS);
            consumer.subscribe(topic, tag);
            consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
                messages.forEach(message -> receive(message.getBody(), start, received));
                return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
            });
            consumer.start();
            received.await();
            announce();
        }

        @Override
        void finish() throws Exception {
            consumer.shutdown();
            // The client does not end the threads of the POP mode, which would add up over the runs.
            Object inner = consumer.getDefaultMQPushConsumerImpl();
            Field service = inner.getClass().getDeclaredField("consumeMessagePopService");
            service.setAccessible(true);
            ((ConsumeMessageService) service.get(inner)).shutdown(LIMIT_MILLIS);
        }

        private void receive(byte[] body, long start, CountDownLatch received) {
            Thread.yield();
            if (body[0] != '.') {
                // It begins with the time of the send. Those from before the start of the consumer are skipped.
                long sent = Long.parseLong(new String(body, 0, 16, StandardCharsets.US_ASCII));
                if (sent < start) {
                    return;
                }
                record((now() - sent) * 1_000);
            }
            completed.incrementAndGet();
            received.countDown();
        }

        /** Microseconds since the Unix epoch. */
        private static long now() {
            Instant now = Instant.now();
            return now.getEpochSecond() * 1_000_000 + now.getNano() / 1_000;
        }
    }
}
