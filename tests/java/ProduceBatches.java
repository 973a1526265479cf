import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.List;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.common.message.Message;

/** ProduceBatches NAME_SERVER TOPIC BATCHES SIZE: sends batches with SIZE messages each. */
public class ProduceBatches {
    private static final int PATIENCE_MS = 30_000;

    public static void main(String[] args) throws Exception {
        DefaultMQProducer producer = new DefaultMQProducer("java-batches");
        producer.setNamesrvAddr(args[0]);
        producer.setMqClientApiTimeout(PATIENCE_MS);
        // A retry on a busy machine would store a batch twice.
        producer.setSendMsgTimeout(PATIENCE_MS);
        producer.start();
        for (int batch = 0; batch < Integer.parseInt(args[2]); batch++) {
            List<Message> messages = new ArrayList<>();
            for (int number = 0; number < Integer.parseInt(args[3]); number++) {
                byte[] body = ("message " + number + " of batch " + batch).getBytes(StandardCharsets.UTF_8);
                messages.add(new Message(args[1], body));
            }
            producer.send(messages);
        }
    }
}
