import java.lang.reflect.Field;
import java.util.concurrent.locks.ReentrantLock;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.rebalance.AllocateMessageQueueAveragely;
import org.apache.rocketmq.client.exception.MQClientException;
import org.apache.rocketmq.client.impl.MQClientManager;
import org.apache.rocketmq.client.impl.factory.MQClientInstance;
import org.apache.rocketmq.remoting.RPCHook;

/**
 * Apache's push consumer with one change: a heartbeat waits for the one in flight, and is not dropped.
 *
 * <p>Each new assignment raises the version of a subscription, and brokers refuse its pulls until a heartbeat has brought them that version.
 * In version 5, the first assignment and the first periodic heartbeat both come a second after the start. If they overlap, the consumer
 * receives nothing for 30 s. More frequent heartbeats would also help, but would hide it if another client spoils the group's subscriptions.
 */
class PushConsumer extends DefaultMQPushConsumer {
    private final RPCHook hook;

    PushConsumer(String group) {
        this(group, null);
    }

    PushConsumer(String group, RPCHook hook) {
        super(group, hook, new AllocateMessageQueueAveragely());
        this.hook = hook;
    }

    @Override
    public void start() throws MQClientException {
        // The start would take the same two steps, and then finds this instance.
        changeInstanceNameToPID();
        MQClientInstance instance = MQClientManager.getInstance().getOrCreateMQClientInstance(this, hook);
        try {
            Field lock = MQClientInstance.class.getDeclaredField("lockHeartbeat");
            lock.setAccessible(true);
            lock.set(instance, new WaitingLock());
        } catch (ReflectiveOperationException failure) {
            throw new MQClientException("the lock of the heartbeats cannot be replaced", failure);
        }
        super.start();
    }

    private static class WaitingLock extends ReentrantLock {
        @Override
        public boolean tryLock() {
            lock();
            return true;
        }
    }
}
