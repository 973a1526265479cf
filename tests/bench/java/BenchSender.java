import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.time.Instant;
import java.time.temporal.ChronoUnit;
import java.util.ArrayList;
import java.util.List;
import java.util.StringJoiner;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import org.apache.rocketmq.client.exception.MQBrokerException;
import org.apache.rocketmq.client.exception.MQClientException;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.remoting.exception.RemotingException;

/** Apache's producer in the failure scenarios. The argument is its sendLatencyFaultEnable, and the commands are in src/trouble/sender.rs. */
public final class BenchSender {
    /** It grows, so that no send waits for a thread. */
    private static final ExecutorService THREADS = Executors.newCachedThreadPool();

    private final DefaultMQProducer producer;
    private final String topic;
    private final String name;
    private final byte[] body;
    private final List<Future<String>> sends = new ArrayList<>();

    private BenchSender(boolean avoidsLatency, String server, String topic, String name, int bytes) throws Exception {
        this.topic = topic;
        this.name = name;
        body = ".".repeat(bytes).getBytes();
        producer = new DefaultMQProducer(name);
        producer.setNamesrvAddr(server);
        producer.setSendLatencyFaultEnable(avoidsLatency);
        // These bodies would shrink to almost nothing, and no longer fill the link.
        producer.setCompressMsgBodyOverHowmuch(Integer.MAX_VALUE);
        producer.start();
    }

    public static void main(String[] arguments) {
        try (BufferedReader input = new BufferedReader(new InputStreamReader(System.in))) {
            BenchSender sender = null;
            for (String line; (line = input.readLine()) != null; ) {
                String[] words = line.split(" ");
                switch (words[0]) {
                    case "start" -> {
                        sender = new BenchSender(Boolean.parseBoolean(arguments[0]), words[1], words[2], words[3], Integer.parseInt(words[4]));
                        System.out.println("null");
                    }
                    case "send" -> sender.begin();
                    case "finish" -> System.out.println(sender.finish());
                    default -> throw new IllegalArgumentException(line);
                }
            }
        } catch (Exception failure) {
            failure.printStackTrace();
            Runtime.getRuntime().halt(1);
        }
        Runtime.getRuntime().halt(0);
    }

    private void begin() {
        Message message = new Message(topic, name, body);
        message.setFlag(sends.size());
        sends.add(THREADS.submit(() -> send(message)));
    }

    private String send(Message message) throws InterruptedException {
        String outcome = "Confirmed";
        try {
            producer.send(message);
        } catch (MQClientException | MQBrokerException | RemotingException | IllegalStateException failure) {
            // The client reports a route lookup that has timed out as an IllegalStateException.
            outcome = "Failed";
        }
        return "[\"" + outcome + "\"," + ChronoUnit.MICROS.between(Instant.EPOCH, Instant.now()) + "]";
    }

    private String finish() throws Exception {
        StringJoiner ends = new StringJoiner(",", "[", "]");
        for (Future<String> send : sends) {
            ends.add(send.get());
        }
        producer.shutdown();
        return ends.toString();
    }
}
