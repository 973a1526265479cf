import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Instant;
import java.time.temporal.ChronoUnit;
import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.TimeUnit;
import java.util.stream.Collectors;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.ConsumeOrderlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.consumer.listener.MessageListenerOrderly;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.MessageExt;

/**
 * GroupMembers NAME_SERVER GROUP MODE: push consumers with connections of their own, as tests/src/member.rs describes them. Follows the lines
 * "join NAME IP" and "leave NAME" in the file $COMMANDS. The IP only begins the member's id.
 */
public class GroupMembers {
    static {
        // A proxy sends no notice of a changed group, so each change would take 20 s.
        System.setProperty("rocketmq.client.rebalance.waitInterval", "2000");
    }

    public static void main(String[] args) throws Exception {
        Path file = Path.of(System.getenv("COMMANDS"));
        Map<String, DefaultMQPushConsumer> members = new HashMap<>();
        Map<String, String> owned = new HashMap<>();
        for (int done = 0; ; Thread.sleep(100)) {
            String[] lines = Files.readString(file).split("\n", -1);
            for (; done < lines.length - 1; done++) {
                String[] command = lines[done].split(" ");
                if (command[0].equals("join")) {
                    members.put(command[1], join(command[1], command[2], args));
                } else {
                    members.remove(command[1]).shutdown();
                    print(command[1], "left");
                }
            }
            members.forEach((name, member) -> {
                String queues = member.getDefaultMQPushConsumerImpl().getRebalanceImpl().getProcessQueueTable().keySet().stream()
                    .map(queue -> " " + queue.getTopic() + "/" + queue.getQueueId() + "@" + queue.getBrokerName()).sorted().collect(Collectors.joining());
                if (!queues.equals(owned.put(name, queues))) {
                    print(name, "owns" + queues);
                }
            });
        }
    }

    static DefaultMQPushConsumer join(String name, String ip, String[] args) throws Exception {
        DefaultMQPushConsumer member = new DefaultMQPushConsumer(args[1]);
        member.setNamesrvAddr(args[0]);
        member.setClientIP(ip);
        member.setInstanceName(args[1] + "-" + name);
        member.setMqClientApiTimeout(20_000);
        member.setPollNameServerInterval(2_000);
        member.setAwaitTerminationMillisWhenShutdown(20_000);
        member.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        member.subscribe(args[1] + "-orders", "paid || sent");
        member.subscribe(args[1] + "-refunds", "open");
        if (args[2].equals("Concurrent")) {
            member.setMaxReconsumeTimes(2);
            member.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
                context.setDelayLevelWhenNextConsume(field(messages.get(0), 3));
                return handle(name, messages.get(0)) ? ConsumeConcurrentlyStatus.CONSUME_SUCCESS : ConsumeConcurrentlyStatus.RECONSUME_LATER;
            });
        } else {
            member.registerMessageListener((MessageListenerOrderly) (messages, context) ->
                handle(name, messages.get(0)) ? ConsumeOrderlyStatus.SUCCESS : ConsumeOrderlyStatus.SUSPEND_CURRENT_QUEUE_A_MOMENT);
        }
        PushConsumers.start(member);
        return member;
    }

    static boolean handle(String name, MessageExt message) {
        long began = now();
        try {
            TimeUnit.MILLISECONDS.sleep(field(message, 1));
        } catch (InterruptedException interrupted) {
            throw new IllegalStateException(interrupted);
        }
        int attempt = message.getReconsumeTimes() + 1;
        boolean handled = attempt > field(message, 2);
        String place = message.getBrokerName() + " " + message.getQueueId() + " " + message.getQueueOffset();
        print(name, (handled ? "handled " : "failed ") + message.getMsgId() + " " + message.getTopic() + " " + attempt + " " + began + " " + place);
        return handled;
    }

    static int field(MessageExt message, int index) {
        return Integer.parseInt(new String(message.getBody(), StandardCharsets.UTF_8).split(" ")[index]);
    }

    static void print(String name, String event) {
        System.out.println(now() + " " + name + " " + event);
    }

    static long now() {
        return ChronoUnit.MICROS.between(Instant.EPOCH, Instant.now());
    }
}
