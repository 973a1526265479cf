import java.nio.charset.StandardCharsets;
import java.util.Collections;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.client.utils.MessageUtil;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageExt;

/**
 * RequestReply NAME_SERVER OURS THEIRS: sends a request to the topic THEIRS and prints the reply. Then replies to the requests in the topic OURS with their
 * bodies in capital letters, until one has the body `stop`. The reply to `large` is long enough for compression.
 */
public class RequestReply {
    private static final int PATIENCE_MS = 60_000;

    public static void main(String[] args) throws Exception {
        DefaultMQProducer producer = new DefaultMQProducer("java-requesters");
        producer.setNamesrvAddr(args[0]);
        producer.setMqClientApiTimeout(PATIENCE_MS);
        producer.setSendMsgTimeout(PATIENCE_MS);
        producer.start();
        Message reply = producer.request(message(args[2], "from java"), PATIENCE_MS);
        System.out.println(new String(reply.getBody(), StandardCharsets.UTF_8));
        replyUntilStopped(producer, args[0], args[1]);
    }

    private static void replyUntilStopped(DefaultMQProducer producer, String nameServer, String topic)
        throws Exception {
        CountDownLatch stopped = new CountDownLatch(1);
        DefaultMQPushConsumer consumer = new DefaultMQPushConsumer("java-repliers");
        consumer.setNamesrvAddr(nameServer);
        consumer.setMqClientApiTimeout(PATIENCE_MS);
        consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        consumer.subscribe(topic, "*");
        consumer.registerMessageListener((MessageListenerConcurrently) (requests, context) -> {
            for (MessageExt request : requests) {
                String body = new String(request.getBody(), StandardCharsets.UTF_8).toUpperCase();
                if (body.equals("LARGE")) {
                    body = String.join(" ", Collections.nCopies(2_000, body));
                }
                try {
                    Message reply = MessageUtil.createReplyMessage(request, body.getBytes(StandardCharsets.UTF_8));
                    reply.putUserProperty("colour", "red");
                    producer.send(reply);
                } catch (Exception failure) {
                    failure.printStackTrace();
                }
                if (body.equals("STOP")) {
                    stopped.countDown();
                }
            }
            return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
        });
        PushConsumers.start(consumer);
        if (!stopped.await(PATIENCE_MS, TimeUnit.MILLISECONDS)) {
            throw new IllegalStateException("nobody has sent `stop`");
        }
    }

    private static Message message(String topic, String body) {
        return new Message(topic, body.getBytes(StandardCharsets.UTF_8));
    }
}
