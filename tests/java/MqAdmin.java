import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.HashMap;
import java.util.Map;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.impl.MQClientManager;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.tools.command.MQAdminStartup;

/**
 * MqAdmin NAME_SERVER: runs a command of Apache's mqadmin for each line of its input, and prints a line "end" after each. Tabs separate the arguments.
 * It has two more commands: "join GROUP (TOPIC TAGS)..." starts a push consumer, and "leave GROUP" stops it.
 */
public class MqAdmin {
    public static void main(String[] args) throws Exception {
        System.setErr(System.out);
        String home = System.getProperty("user.home");
        System.setProperty("rocketmq.home.dir", home);
        System.setProperty("rocketmq.namesrv.addr", args[0]);
        Files.copy(Path.of(home, "conf/logback_broker.xml"), Path.of(home, "conf/logback_tools.xml"));
        Map<String, DefaultMQPushConsumer> members = new HashMap<>();
        try (var input = new BufferedReader(new InputStreamReader(System.in))) {
            loadClient();
            for (String line; (line = input.readLine()) != null; System.out.println("\nend")) {
                String[] words = line.split("\t");
                if (words[0].equals("join")) {
                    members.put(words[1], join(words));
                } else if (words[0].equals("leave")) {
                    members.remove(words[1]).shutdown();
                } else {
                    MQAdminStartup.main(words);
                }
            }
        } catch (Throwable failure) {
            failure.printStackTrace();
        }
        // The threads of the client would keep the process running.
        Runtime.getRuntime().halt(0);
    }

    /** The first request of a process loads many classes, which on a busy machine takes longer than the 3 s that commands give it. */
    private static void loadClient() throws Exception {
        var producer = new DefaultMQProducer("mqadmin-start");
        producer.start();
        try {
            MQClientManager.getInstance().getOrCreateMQClientInstance(producer).getMQClientAPIImpl().getTopicRouteInfoFromNameServer("c1", 60_000);
        } catch (org.apache.rocketmq.remoting.exception.RemotingSendRequestException unsent) {
            // Version 4 can fail so right after its start. The classes are loaded all the same.
        }
        producer.shutdown();
    }

    private static DefaultMQPushConsumer join(String[] words) throws Exception {
        var consumer = new DefaultMQPushConsumer(words[1]);
        // Its id comes first, so that its share does not depend on process ids.
        consumer.setClientIP("0.0.0.0");
        consumer.setMqClientApiTimeout(20_000);
        for (int topic = 2; topic < words.length; topic += 2) {
            consumer.subscribe(words[topic], words[topic + 1]);
        }
        consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> ConsumeConcurrentlyStatus.CONSUME_SUCCESS);
        consumer.start();
        return consumer;
    }
}
