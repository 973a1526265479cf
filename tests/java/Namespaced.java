import java.nio.charset.StandardCharsets;
import org.apache.rocketmq.client.consumer.DefaultMQPullConsumer;
import org.apache.rocketmq.client.consumer.PullResult;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.client.producer.SendResult;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.common.message.MessageQueue;

/**
 * Namespaced NAME_SERVER NAMESPACE TOPIC: sends a message to a topic of a namespace, and then prints the topic and the body of each message
 * that Apache's consumer finds there.
 */
public class Namespaced {
    private static final int PATIENCE_MS = 30_000;

    public static void main(String[] args) throws Exception {
        DefaultMQProducer producer = new DefaultMQProducer("java-writers");
        producer.setNamesrvAddr(args[0]);
        producer.setMqClientApiTimeout(PATIENCE_MS);
        producer.setNamespace(args[1]);
        // A retry on a busy machine would store a message twice.
        producer.setSendMsgTimeout(PATIENCE_MS);
        producer.start();
        SendResult sent = producer.send(new Message(args[2], "from Java".getBytes(StandardCharsets.UTF_8)));
        // A broker acknowledges a message before its queue has it.
        while (producer.maxOffset(sent.getMessageQueue()) <= sent.getQueueOffset()) {
            Thread.sleep(20);
        }

        DefaultMQPullConsumer consumer = new DefaultMQPullConsumer("java-readers");
        consumer.setNamesrvAddr(args[0]);
        consumer.setMqClientApiTimeout(PATIENCE_MS);
        consumer.setNamespace(args[1]);
        consumer.start();
        for (MessageQueue queue : consumer.fetchSubscribeMessageQueues(args[2])) {
            read(consumer, queue);
        }
    }

    private static void read(DefaultMQPullConsumer consumer, MessageQueue queue) throws Exception {
        long end = consumer.maxOffset(queue);
        for (long offset = consumer.minOffset(queue); offset < end; ) {
            PullResult result = consumer.pull(queue, "*", offset, 32);
            if (result.getMsgFoundList() != null) {
                for (MessageExt message : result.getMsgFoundList()) {
                    String body = new String(message.getBody(), StandardCharsets.UTF_8);
                    System.out.println(message.getTopic() + ": " + body);
                }
            }
            offset = result.getNextBeginOffset();
        }
    }
}
