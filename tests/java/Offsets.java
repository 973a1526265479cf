import org.apache.rocketmq.common.message.MessageQueue;
import org.apache.rocketmq.tools.admin.DefaultMQAdminExt;

/**
 * Offsets NAME_SERVER TOPIC GROUP TIME: prints the offsets of each queue of the topic as Apache's admin client returns them, one
 * queue per line: broker, number, earliest offset, latest offset, lower and upper boundary of TIME, and the offset that the
 * consumer GROUP has committed, which is 0 if there is none. TIME is in milliseconds since 1970.
 */
public class Offsets {
    public static void main(String[] args) throws Exception {
        DefaultMQAdminExt admin = new DefaultMQAdminExt(30_000);
        admin.setNamesrvAddr(args[0]);
        admin.setMqClientApiTimeout(30_000);
        admin.start();
        long time = Long.parseLong(args[3]);
        for (var entry : admin.examineConsumeStats(args[2], args[1]).getOffsetTable().entrySet()) {
            MessageQueue queue = entry.getKey();
            System.out.println(queue.getBrokerName() + " " + queue.getQueueId()
                + " " + admin.minOffset(queue) + " " + admin.maxOffset(queue)
                + " " + admin.searchLowerBoundaryOffset(queue, time)
                + " " + admin.searchUpperBoundaryOffset(queue, time)
                + " " + entry.getValue().getConsumerOffset());
        }
    }
}
