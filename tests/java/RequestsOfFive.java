import java.nio.charset.StandardCharsets;
import java.util.List;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.Semaphore;
import org.apache.rocketmq.client.consumer.AckCallback;
import org.apache.rocketmq.client.consumer.AckResult;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.impl.MQClientManager;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageConst;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.common.message.MessageRequestMode;
import org.apache.rocketmq.remoting.RPCHook;
import org.apache.rocketmq.remoting.protocol.RemotingCommand;
import org.apache.rocketmq.remoting.protocol.RequestCode;
import org.apache.rocketmq.tools.admin.DefaultMQAdminExt;

/** RequestsOfFive TIMER POP CHECKS: as Requests, for the situations that need version 5. */
public class RequestsOfFive {
    private static final String NAME = "compared-java";
    private static final int PATIENCE_MS = 20_000;

    public static void main(String[] args) throws Exception {
        timer(args[0]);
        pop(args[1]);
        checks(args[2]);
    }

    private static void timer(String nameServer) throws Exception {
        var producer = new DefaultMQProducer(NAME);
        producer.setNamesrvAddr(nameServer);
        producer.setMqClientApiTimeout(PATIENCE_MS);
        producer.setNamespaceV2("space");
        producer.setSendMsgTimeout(PATIENCE_MS);
        producer.start();
        Message after = message("after");
        after.setDelayTimeMs(3_600_000);
        producer.send(after);
        Message until = message("until");
        until.setDeliverTimeMs(System.currentTimeMillis() + 3_600_000);
        producer.recallMessage(NAME, producer.send(until).getRecallHandle());
    }

    private static void pop(String nameServer) throws Exception {
        String group = NAME + "-pop";
        var admin = new DefaultMQAdminExt(PATIENCE_MS);
        admin.setNamesrvAddr(nameServer);
        admin.setMqClientApiTimeout(PATIENCE_MS);
        admin.start();
        String broker = admin.examineBrokerClusterInfo().getBrokerAddrTable().get("broker-a").selectBrokerAddr();
        admin.setMessageRequestMode(broker, NAME, group, MessageRequestMode.POP, 0, PATIENCE_MS);

        var settled = new Settled();
        var received = new LinkedBlockingQueue<MessageExt>();
        var consumer = new DefaultMQPushConsumer(group, settled);
        consumer.setNamesrvAddr(nameServer);
        consumer.setMqClientApiTimeout(PATIENCE_MS);
        consumer.setClientRebalance(false);
        consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        consumer.subscribe(NAME, "batched");
        consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
            received.addAll(messages);
            boolean isFirst = messages.get(0).getProperty("kind").equals("first");
            return isFirst ? ConsumeConcurrentlyStatus.CONSUME_SUCCESS : ConsumeConcurrentlyStatus.RECONSUME_LATER;
        });
        PushConsumers.start(consumer, settled);
        settled.responses.acquire(2);

        // The push consumer itself sends neither of these in POP mode.
        MessageExt message = received.take();
        consumer.sendMessageBack(message, -1, "broker-a");
        var api = MQClientManager.getInstance().getOrCreateMQClientInstance(consumer).getMQClientAPIImpl();
        api.batchAckMessageAsync(broker, PATIENCE_MS, settled, NAME, group, List.of(message.getProperty(MessageConst.PROPERTY_POP_CK)));
        settled.responses.acquire();
    }

    private static void checks(String nameServer) throws Exception {
        String group = NAME + "-checks";
        var received = new Semaphore(0);
        var consumer = new DefaultMQPushConsumer(group);
        consumer.setNamesrvAddr(nameServer);
        consumer.setMqClientApiTimeout(PATIENCE_MS);
        consumer.setClientRebalance(false);
        consumer.subscribe(NAME, "paid || sent");
        consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
            received.release();
            return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
        });
        PushConsumers.start(consumer);
        received.acquire();
        var instance = MQClientManager.getInstance().getOrCreateMQClientInstance(consumer);
        String broker = instance.findBrokerAddressInPublish("broker-a");
        instance.getMQClientAPIImpl().getConsumerConnectionList(broker, group, PATIENCE_MS);
        instance.getMQClientAPIImpl().getSubscriptionGroupConfig(broker, group, PATIENCE_MS);
    }

    /** Counts the responses to acks and to changes of the invisible time. */
    private static class Settled implements RPCHook, AckCallback {
        final Semaphore responses = new Semaphore(0);

        public void doBeforeRequest(String address, RemotingCommand request) {}

        public void doAfterResponse(String address, RemotingCommand request, RemotingCommand response) {
            if (request.getCode() == RequestCode.ACK_MESSAGE || request.getCode() == RequestCode.CHANGE_MESSAGE_INVISIBLETIME) {
                responses.release();
            }
        }

        public void onSuccess(AckResult result) {
            responses.release();
        }

        public void onException(Throwable failure) {
            failure.printStackTrace();
            Runtime.getRuntime().halt(1);
        }
    }

    private static Message message(String kind) {
        Message message = new Message(NAME, "body".getBytes(StandardCharsets.UTF_8));
        message.putUserProperty("kind", kind);
        return message;
    }
}
