import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.HashMap;
import java.util.Map;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.tools.command.MQAdminStartup;

/**
 * MqAdmin NAME_SERVER: runs a command of Apache's mqadmin for each line of its input, and prints a line "end" after each. Tabs separate the arguments.
 * It has two more commands: "join GROUP (TOPIC TAGS)..." starts a push consumer, and "leave GROUP" stops it.
 */
public class MqAdmin {
    private static final String HOME = System.getProperty("user.home");

    static {
        System.setErr(System.out);
        System.setProperty("rocketmq.home.dir", HOME);
    }

    public static void main(String[] args) throws Exception {
        System.setProperty("rocketmq.namesrv.addr", args[0]);
        Files.copy(Path.of(HOME, "conf/logback_broker.xml"), Path.of(HOME, "conf/logback_tools.xml"));
        Map<String, DefaultMQPushConsumer> members = new HashMap<>();
        var input = new BufferedReader(new InputStreamReader(System.in));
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
        PushConsumers.start(consumer);
        return consumer;
    }
}
