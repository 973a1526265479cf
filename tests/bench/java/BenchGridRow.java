import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.time.Instant;
import java.time.temporal.ChronoUnit;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLong;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.ConsumeOrderlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.consumer.listener.MessageListenerOrderly;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.common.message.MessageQueue;

/** Apache's push consumer in one cell of the grid. The commands are in src/grid/row.rs. */
public final class BenchGridRow {
    private static final int BATCH = 32;
    private static final int SLOW_BATCH = 100;
    private static final int SLOW_BATCH_MILLIS = 20;
    /** One message in this many fails. */
    private static final int FAILING = 50;

    private final DefaultMQPushConsumer consumer;
    private final AtomicLong handled = new AtomicLong();
    private final List<Long> delaysMicros = new ArrayList<>();
    private final Map<MessageQueue, Long> nextOffsets = new ConcurrentHashMap<>();
    private long lastHandled;
    private long[] lastClocks = Clocks.now();

    private BenchGridRow(boolean isOrdered, String handler, String server, String group, String topic) throws Exception {
        consumer = new DefaultMQPushConsumer(group);
        consumer.setNamesrvAddr(server);
        consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        consumer.subscribe(topic, "*");
        boolean isSlow = handler.equals("slow-batches");
        if (handler.endsWith("batches")) {
            consumer.setConsumeMessageBatchMaxSize(isSlow ? SLOW_BATCH : BATCH);
        }
        // Otherwise its threads would go on with their buffered messages during the next run.
        consumer.setAwaitTerminationMillisWhenShutdown(5_000);
        boolean hasFailures = handler.equals("failing");
        if (isSlow || handler.equals("ordered-batches")) {
            consumer.registerMessageListener((MessageListenerOrderly) (batch, context) -> {
                work(isSlow);
                countInOrder(context.getMessageQueue(), batch);
                return ConsumeOrderlyStatus.SUCCESS;
            });
        } else if (isOrdered) {
            consumer.registerMessageListener((MessageListenerOrderly) (batch, context) -> {
                handle(batch);
                return ConsumeOrderlyStatus.SUCCESS;
            });
        } else {
            consumer.registerMessageListener((MessageListenerConcurrently) (batch, context) -> {
                handle(batch);
                boolean fails = hasFailures && batch.getFirst().getQueueOffset() % FAILING == 0;
                return fails ? ConsumeConcurrentlyStatus.RECONSUME_LATER : ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
            });
        }
        consumer.start();
    }

    public static void main(String[] arguments) {
        try (BufferedReader input = new BufferedReader(new InputStreamReader(System.in))) {
            BenchGridRow cell = null;
            for (String line; (line = input.readLine()) != null; ) {
                String[] words = line.split(" ");
                switch (words[0]) {
                    case "join" -> cell = new BenchGridRow(Boolean.parseBoolean(words[2]), words[3], words[4], words[5], words[6]);
                    case "lap" -> cell.await(Long.parseLong(words[1]), Long.parseLong(words[2]));
                    case "leave" -> cell.consumer.shutdown();
                    default -> throw new IllegalArgumentException(line);
                }
                System.out.println(cell.lap());
            }
        } catch (Exception failure) {
            failure.printStackTrace();
            Runtime.getRuntime().halt(1);
        }
        Runtime.getRuntime().halt(0);
    }

    private void handle(List<MessageExt> batch) {
        for (MessageExt message : batch) {
            long sent = sentMicros(message.getBody());
            if (sent > 0) {
                long delay = ChronoUnit.MICROS.between(Instant.EPOCH, Instant.now()) - sent;
                synchronized (delaysMicros) {
                    delaysMicros.add(delay);
                }
            }
        }
        Thread.yield();
        handled.addAndGet(batch.size());
    }

    private static void work(boolean isSlow) {
        if (!isSlow) {
            Thread.yield();
            return;
        }
        try {
            Thread.sleep(SLOW_BATCH_MILLIS);
        } catch (InterruptedException shutdown) {
            Thread.currentThread().interrupt();
        }
    }

    /** Counts the messages that continue the queue, so a lost or overtaken one leaves the total short. */
    private void countInOrder(MessageQueue queue, List<MessageExt> batch) {
        long first = nextOffsets.getOrDefault(queue, 0L);
        long next = first;
        for (MessageExt message : batch) {
            if (message.getQueueOffset() == next) {
                next++;
            } else if (message.getQueueOffset() > next) {
                // The total alone would not tell a gap from a slow run.
                System.err.println(queue + " has delivered " + message.getQueueOffset() + " before " + next);
                break;
            }
        }
        nextOffsets.put(queue, next);
        handled.addAndGet(next - first);
    }

    /** The number with which a body begins, or 0. */
    private static long sentMicros(byte[] body) {
        long number = 0;
        for (int at = 0; body[at] >= '0' && body[at] <= '9'; at++) {
            number = 10 * number + body[at] - '0';
        }
        return number;
    }

    private void await(long messages, long millis) throws InterruptedException {
        long began = System.nanoTime();
        while (handled.get() < messages && System.nanoTime() - began < TimeUnit.MILLISECONDS.toNanos(millis)) {
            Thread.sleep(20);
        }
    }

    private String lap() {
        long[] from = lastClocks;
        long before = lastHandled;
        lastClocks = Clocks.now();
        lastHandled = handled.get();
        Long p90 = null;
        synchronized (delaysMicros) {
            Collections.sort(delaysMicros);
            if (!delaysMicros.isEmpty()) {
                p90 = 1_000 * delaysMicros.get(delaysMicros.size() * 9 / 10);
            }
            delaysMicros.clear();
        }
        return String.format("{\"requests\":%d,\"wall_ns\":%d,\"cpu_ns\":%d,\"jit_ns\":%d,\"p90_ns\":%d}",
            lastHandled - before, lastClocks[0] - from[0], lastClocks[1] - from[1], lastClocks[2] - from[2], p90);
    }
}
