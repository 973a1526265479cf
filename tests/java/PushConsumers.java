import java.lang.reflect.Field;
import java.util.concurrent.locks.ReentrantLock;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.impl.MQClientManager;
import org.apache.rocketmq.client.impl.factory.MQClientInstance;
import org.apache.rocketmq.remoting.RPCHook;

/**
 * Starts Apache's push consumers with one change: a heartbeat waits for the one in flight, and is not dropped.
 *
 * <p>Each new assignment raises the version of a subscription, and brokers refuse its pulls until a heartbeat has brought them that version.
 * In version 5, the first assignment and the first periodic heartbeat both come a second after the start. If they overlap, the consumer
 * receives nothing for 30 s. More frequent heartbeats would also help, but would hide it if another client spoils the group's subscriptions.
 */
final class PushConsumers {
    static void start(DefaultMQPushConsumer consumer) throws Exception {
        start(consumer, null);
    }

    /** The hook is the one that the consumer was made with. */
    static void start(DefaultMQPushConsumer consumer, RPCHook hook) throws Exception {
        // The consumer takes the same two steps, and then finds this instance.
        consumer.changeInstanceNameToPID();
        MQClientInstance instance = MQClientManager.getInstance().getOrCreateMQClientInstance(consumer, hook);
        Field lock = MQClientInstance.class.getDeclaredField("lockHeartbeat");
        lock.setAccessible(true);
        lock.set(instance, new WaitingLock());
        consumer.start();
    }

    private static class WaitingLock extends ReentrantLock {
        @Override
        public boolean tryLock() {
            lock();
            return true;
        }
    }
}
