import java.io.BufferedOutputStream;
import java.io.FileDescriptor;
import java.io.FileOutputStream;
import java.io.PrintStream;
import java.nio.charset.StandardCharsets;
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
 * Dump NAME_SERVERS (json | brief) TOPIC...: reads every queue of the topics from its first to its last offset with Apache's
 * consumer, and prints each message as one line.
 */
public class Dump {
    private static final PrintStream OUT = new PrintStream(
        new BufferedOutputStream(new FileOutputStream(FileDescriptor.out)), false, StandardCharsets.UTF_8);

    public static void main(String[] args) {
        try {
            DefaultMQPullConsumer consumer = new DefaultMQPullConsumer("dump");
            consumer.setNamesrvAddr(args[0]);
            consumer.start();
            for (String topic : Arrays.copyOfRange(args, 2, args.length)) {
                for (MessageQueue queue : retried(() -> consumer.fetchSubscribeMessageQueues(topic))) {
                    dump(consumer, queue, args[1]);
                }
            }
        } catch (Throwable failure) {
            // The threads of the client would keep the process running.
            failure.printStackTrace();
            Runtime.getRuntime().halt(1);
        }
        OUT.flush();
        // A regular shutdown takes seconds.
        Runtime.getRuntime().halt(OUT.checkError() ? 1 : 0);
    }

    private static void dump(DefaultMQPullConsumer consumer, MessageQueue queue, String format) throws Exception {
        long end = retried(() -> consumer.maxOffset(queue));
        for (long offset = retried(() -> consumer.minOffset(queue)); offset < end; ) {
            long from = offset;
            PullResult result = retried(() -> consumer.pull(queue, "*", from, 32));
            if (result.getNextBeginOffset() <= offset) {
                throw new IllegalStateException(queue + " stopped at " + offset + " of " + end + ": " + result);
            }
            if (result.getMsgFoundList() != null) {
                for (MessageExt message : result.getMsgFoundList()) {
                    OUT.println(format.equals("brief") ? brief(message) : json(message));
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
