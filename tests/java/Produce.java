import java.nio.charset.StandardCharsets;
import java.util.Collections;
import java.util.List;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.common.compression.CompressionType;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageClientIDSetter;

/**
 * Produce NAME_SERVER TOPIC: sends messages to the topic in each way that Apache's producer has, and prints their ids, one per line.
 */
public class Produce {
    private static final int PATIENCE_MS = 30_000;

    public static void main(String[] args) throws Exception {
        DefaultMQProducer producer = new DefaultMQProducer("java-senders");
        producer.setNamesrvAddr(args[0]);
        producer.setMqClientApiTimeout(PATIENCE_MS);
        // A retry on a busy machine would store a message twice.
        producer.setSendMsgTimeout(PATIENCE_MS);
        producer.start();
        produce(producer, args[1]);
    }

    private static void produce(DefaultMQProducer producer, String topic) throws Exception {
        send(producer, message(topic, "plain"));

        Message full = message(topic, "with everything");
        full.setTags("标签");
        full.setKeys(List.of("k1", "größe"));
        full.setFlag(-7);
        full.putUserProperty("colour", "red \"and\" 🚀");
        full.setBuyerId("buyer");
        send(producer, full);

        Message keyed = message(topic, "one key");
        keyed.setKeys("k2");
        send(producer, keyed);

        // Long enough for compression.
        String large = String.join(" ", Collections.nCopies(2_000, "compressed"));
        for (CompressionType type : CompressionType.values()) {
            producer.setCompressType(type);
            Message compressed = message(topic, type + large);
            compressed.setTags("large");
            send(producer, compressed);
        }

        Message first = message(topic, "first of a batch");
        first.setTags("batch");
        first.putUserProperty("place", "1");
        Message second = message(topic, "second of a batch");
        second.setKeys("k3");
        List<Message> batch = List.of(first, second, message(topic, "third of a batch"));
        producer.send(batch);
        batch.forEach(Produce::printId);

        Message byLevel = message(topic, "a second later, by level");
        byLevel.setDelayTimeLevel(1);
        send(producer, byLevel);
        Message byTimer = message(topic, "a second later, by timer");
        byTimer.setDelayTimeMs(1_000);
        send(producer, byTimer);
    }

    private static void send(DefaultMQProducer producer, Message message) throws Exception {
        producer.send(message);
        printId(message);
    }

    private static void printId(Message message) {
        System.out.println(MessageClientIDSetter.getUniqID(message));
    }

    private static Message message(String topic, String body) {
        return new Message(topic, body.getBytes(StandardCharsets.UTF_8));
    }
}
