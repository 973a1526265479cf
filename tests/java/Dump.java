import java.io.PrintWriter;
import java.io.Writer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.MessageDigest;
import java.util.Arrays;
import java.util.Map;
import java.util.TreeMap;
import java.util.concurrent.Callable;
import org.apache.rocketmq.client.consumer.DefaultMQPullConsumer;
import org.apache.rocketmq.client.consumer.PullResult;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.common.message.MessageQueue;
import org.apache.rocketmq.remoting.exception.RemotingException;

/**
 * Dump NAME_SERVER: follows the lines "NAME NAME_SERVER (json | brief) TOPIC..." in the file $COMMANDS. For each, a new consumer of Apache reads every
 * queue of the topics from its first to its last offset. Then the file NAME appears in the home folder, with one line for each message, or
 * the file NAME.error.
 */
public class Dump {
    private static final Path HOME = Path.of(System.getProperty("user.home"));

    public static void main(String[] args) throws Exception {
        Path commands = Path.of(System.getenv("COMMANDS"));
        for (int done = 0; ; Thread.sleep(50)) {
            String[] lines = Files.readString(commands).split("\n", -1);
            for (; done < lines.length - 1; done++) {
                String[] command = lines[done].split(" ");
                new Thread(() -> answer(command)).start();
            }
        }
    }

    private static void answer(String[] command) {
        String name = command[0];
        Path partial = HOME.resolve(name + ".partial");
        try {
            try (Writer out = Files.newBufferedWriter(partial)) {
                dump(command, out);
            } catch (Exception failure) {
                try (var out = new PrintWriter(Files.newBufferedWriter(partial))) {
                    failure.printStackTrace(out);
                }
                name += ".error";
            }
            Files.move(partial, HOME.resolve(name));
        } catch (Throwable failure) {
            failure.printStackTrace();
            Runtime.getRuntime().halt(1);
        }
    }

    private static void dump(String[] command, Writer out) throws Exception {
        DefaultMQPullConsumer consumer = new DefaultMQPullConsumer("dump");
        consumer.setInstanceName(command[0]);
        consumer.setNamesrvAddr(command[1]);
        consumer.start();
        try {
            for (String topic : Arrays.copyOfRange(command, 3, command.length)) {
                for (MessageQueue queue : retried(() -> consumer.fetchSubscribeMessageQueues(topic))) {
                    dump(consumer, queue, command[2], out);
                }
            }
        } finally {
            consumer.shutdown();
        }
    }

    private static void dump(DefaultMQPullConsumer consumer, MessageQueue queue, String format, Writer out) throws Exception {
        long end = retried(() -> consumer.maxOffset(queue));
        for (long offset = retried(() -> consumer.minOffset(queue)); offset < end; ) {
            long from = offset;
            PullResult result = retried(() -> consumer.pull(queue, "*", from, 32));
            if (result.getNextBeginOffset() <= offset) {
                throw new IllegalStateException(queue + " stopped at " + offset + " of " + end + ": " + result);
            }
            if (result.getMsgFoundList() != null) {
                for (MessageExt message : result.getMsgFoundList()) {
                    out.append(format.equals("brief") ? brief(message) : json(message)).append('\n');
                }
            }
            offset = result.getNextBeginOffset();
        }
    }

    /** Retries, because a request on a busy machine may exceed the client's timeout. */
    private static <T> T retried(Callable<T> request) throws Exception {
        for (int left = 10;; left--) {
            try {
                return request.call();
            } catch (Exception failure) {
                if (left == 0 || !(failure instanceof RemotingException || failure.getCause() instanceof RemotingException)) {
                    throw failure;
                }
            }
        }
    }

    private static String brief(MessageExt message) {
        return "stored " + message.getMsgId() + " " + message.getTopic() + " " + message.getBody().length + " "
            + message.getBrokerName() + " " + message.getQueueId() + " " + message.getQueueOffset();
    }

    private static String json(MessageExt message) throws Exception {
        byte[] body = message.getBody() == null ? new byte[0] : message.getBody();
        StringBuilder out = new StringBuilder("{");
        text(out, "topic", message.getTopic()).append(',');
        text(out, "broker", message.getBrokerName()).append(',');
        number(out, "queueId", message.getQueueId()).append(',');
        number(out, "queueOffset", message.getQueueOffset()).append(',');
        text(out, "msgId", message.getMsgId()).append(',');
        text(out, "keys", message.getKeys()).append(',');
        text(out, "tags", message.getTags()).append(',');
        number(out, "flag", message.getFlag()).append(',');
        number(out, "bodyLen", body.length).append(',');
        number(out, "storeSize", message.getStoreSize()).append(',');
        text(out, "bodySha256", sha256(body)).append(',');
        quote(out, "properties").append(":{");
        String separator = "";
        for (Map.Entry<String, String> property : new TreeMap<>(message.getProperties()).entrySet()) {
            out.append(separator);
            text(out, property.getKey(), property.getValue());
            separator = ",";
        }
        return out.append("}}").toString();
    }

    private static String sha256(byte[] bytes) throws Exception {
        StringBuilder hex = new StringBuilder();
        for (byte value : MessageDigest.getInstance("SHA-256").digest(bytes)) {
            hex.append(Character.forDigit(value >> 4 & 15, 16)).append(Character.forDigit(value & 15, 16));
        }
        return hex.toString();
    }

    private static StringBuilder text(StringBuilder out, String name, String value) {
        quote(out, name).append(':');
        return value == null ? out.append("null") : quote(out, value);
    }

    private static StringBuilder number(StringBuilder out, String name, long value) {
        return quote(out, name).append(':').append(value);
    }

    private static StringBuilder quote(StringBuilder out, String value) {
        out.append('"');
        for (char c : value.toCharArray()) {
            if (c < ' ' || c == '"' || c == '\\') {
                out.append(String.format("\\u%04x", (int) c));
            } else {
                out.append(c);
            }
        }
        return out.append('"');
    }
}
