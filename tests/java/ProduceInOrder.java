import java.nio.charset.StandardCharsets;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.client.producer.selector.SelectMessageQueueByHash;
import org.apache.rocketmq.common.message.Message;

/**
 * ProduceInOrder NAME_SERVER TOPIC KEYS NUMBER: sends NUMBER messages for each of KEYS sharding keys. Those of a key are in one queue, in the order
 * of their numbers. A body is `KEY NUMBER`.
 */
public class ProduceInOrder {
    private static final int PATIENCE_MS = 30_000;

    public static void main(String[] args) throws Exception {
        DefaultMQProducer producer = new DefaultMQProducer("java-senders-in-order");
        producer.setNamesrvAddr(args[0]);
        producer.setMqClientApiTimeout(PATIENCE_MS);
        // A retry on a busy machine would store a message twice.
        producer.setSendMsgTimeout(PATIENCE_MS);
        producer.start();
        for (int number = 0; number < Integer.parseInt(args[3]); number++) {
            for (int key = 0; key < Integer.parseInt(args[2]); key++) {
                byte[] body = (key + " " + number).getBytes(StandardCharsets.UTF_8);
                producer.send(new Message(args[1], body), new SelectMessageQueueByHash(), "key-" + key);
            }
        }
    }
}
