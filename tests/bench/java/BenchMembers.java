import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Deque;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.Consumer;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.ConsumeOrderlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.consumer.listener.MessageListenerOrderly;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.MessageExt;

/** Apache's push consumer as members of groups. The argument is the name server. The commands are in src/groups/process.rs. */
public final class BenchMembers {
    private static final long HANDLER_MILLIS = 10;
    private static final long LIMIT_SECONDS = 120;

    private final String server;
    private final long start = System.nanoTime();
    private final Deque<DefaultMQPushConsumer> joined = new ArrayDeque<>();
    private final List<List<Number>> deliveries = new ArrayList<>();

    private BenchMembers(String server) {
        this.server = server;
    }

    public static void main(String[] arguments) {
        BenchMembers members = new BenchMembers(arguments[0]);
        try (BufferedReader input = new BufferedReader(new InputStreamReader(System.in))) {
            for (String line; (line = input.readLine()) != null; ) {
                System.out.println(members.execute(line.split(" ")));
            }
        } catch (Exception failure) {
            failure.printStackTrace();
            Runtime.getRuntime().halt(1);
        }
        Runtime.getRuntime().halt(0);
    }

    private String execute(String[] words) throws Exception {
        return switch (words[0]) {
            case "concurrent", "ordered" -> measure(words[0], consumer(words), Long.parseLong(words[4]));
            case "join" -> {
                join(consumer(words));
                yield "null";
            }
            case "leave" -> {
                joined.pop().shutdown();
                yield "null";
            }
            case "deliveries" -> {
                synchronized (deliveries) {
                    String text = deliveries.toString();
                    deliveries.clear();
                    yield text;
                }
            }
            default -> throw new IllegalArgumentException(words[0]);
        };
    }

    /** Each consumer gets an instance name of its own, and so its own connections. */
    private DefaultMQPushConsumer consumer(String[] words) throws Exception {
        DefaultMQPushConsumer consumer = new DefaultMQPushConsumer(words[1]);
        consumer.setNamesrvAddr(server);
        consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        consumer.subscribe(words[2], "*");
        consumer.setConsumeThreadMin(Integer.parseInt(words[3]));
        consumer.setConsumeThreadMax(Integer.parseInt(words[3]));
        return consumer;
    }

    private static String measure(String mode, DefaultMQPushConsumer consumer, long messages) throws Exception {
        AtomicLong handled = new AtomicLong();
        CompletableFuture<long[]> first = new CompletableFuture<>();
        CompletableFuture<long[]> last = new CompletableFuture<>();
        Consumer<MessageExt> count = message -> {
            long number = handled.incrementAndGet();
            if (number == 1 || number == messages) {
                (number == 1 ? first : last).complete(Clocks.now());
            }
        };
        if (mode.equals("ordered")) {
            consumer.registerMessageListener((MessageListenerOrderly) (batch, context) -> {
                for (MessageExt message : batch) {
                    work();
                    count.accept(message);
                }
                return ConsumeOrderlyStatus.SUCCESS;
            });
        } else {
            listen(consumer, message -> {
                Thread.yield();
                count.accept(message);
            });
        }
        consumer.start();
        long[] to = last.get(LIMIT_SECONDS, TimeUnit.SECONDS);
        long[] from = first.get();
        consumer.shutdown();
        return String.format("{\"requests\":%d,\"wall_ns\":%d,\"cpu_ns\":%d,\"jit_ns\":%d}",
            messages - 1, to[0] - from[0], to[1] - from[1], to[2] - from[2]);
    }

    private void join(DefaultMQPushConsumer consumer) throws Exception {
        int member = joined.size();
        listen(consumer, message -> {
            synchronized (deliveries) {
                deliveries.add(List.of(member, message.getQueueId(), message.getQueueOffset(), System.nanoTime() - start));
            }
            work();
        });
        consumer.start();
        joined.push(consumer);
    }

    private static void listen(DefaultMQPushConsumer consumer, Consumer<MessageExt> handler) {
        consumer.registerMessageListener((MessageListenerConcurrently) (batch, context) -> {
            batch.forEach(handler);
            return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
        });
    }

    private static void work() {
        try {
            Thread.sleep(HANDLER_MILLIS);
        } catch (InterruptedException shutdown) {
            Thread.currentThread().interrupt();
        }
    }
}
