import java.nio.charset.StandardCharsets;
import java.util.concurrent.locks.LockSupport;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.MessageExt;

/**
 * GroupMember NAME_SERVER GROUP (TOPIC TAGS)...: runs Apache's push consumer until it is killed. Prints "started" once it has queues, and the id of each message
 * that it has processed. A message with the body "later" fails in its first attempt, and one with the body "stuck" never ends.
 */
public class GroupMember {
    public static void main(String[] args) throws Exception {
        DefaultMQPushConsumer consumer = new DefaultMQPushConsumer(args[1]);
        consumer.setNamesrvAddr(args[0]);
        // Its id comes first, so that its share does not depend on process ids.
        consumer.setClientIP("0.0.0.0");
        consumer.setMqClientApiTimeout(20_000);
        consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        for (int topic = 2; topic < args.length; topic += 2) {
            consumer.subscribe(args[topic], args[topic + 1]);
        }
        consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
            MessageExt message = messages.get(0);
            String body = new String(message.getBody(), StandardCharsets.UTF_8);
            while (body.equals("stuck")) {
                LockSupport.park();
            }
            if (body.equals("slow")) {
                LockSupport.parkNanos(3_000_000_000L);
            }
            if (body.equals("later") && message.getReconsumeTimes() == 0) {
                context.setDelayLevelWhenNextConsume(1);
                return ConsumeConcurrentlyStatus.RECONSUME_LATER;
            }
            System.out.println(message.getMsgId());
            return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
        });
        // Its first assignment renews the version of a subscription, which a heartbeat then takes to the broker.
        var subscription = consumer.getDefaultMQPushConsumerImpl().getSubscriptionInner().get(args[2]);
        long version = subscription.getSubVersion();
        PushConsumers.start(consumer);
        var instance = consumer.getDefaultMQPushConsumerImpl().getmQClientFactory();
        while (subscription.getSubVersion() == version || !instance.sendHeartbeatToAllBrokerWithLock()) {
            Thread.sleep(50);
        }
        System.out.println("started");
        Thread.sleep(Long.MAX_VALUE);
    }
}
