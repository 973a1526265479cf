import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Random;
import java.util.stream.Collectors;
import org.apache.rocketmq.client.consumer.AllocateMessageQueueStrategy;
import org.apache.rocketmq.client.consumer.rebalance.AllocateMessageQueueAveragely;
import org.apache.rocketmq.client.consumer.rebalance.AllocateMessageQueueAveragelyByCircle;
import org.apache.rocketmq.client.consumer.rebalance.AllocateMessageQueueConsistentHash;
import org.apache.rocketmq.common.message.MessageQueue;

/**
 * Allocations COUNT: divides the queues of COUNT random groups, always the same ones. Prints a line for each member and for a stranger: topic, id, all
 * ids, all queues, and the share by each of the three strategies. Tabs separate these, and blanks the items of a list.
 */
public class Allocations {
    public static void main(String[] args) throws Exception {
        List<AllocateMessageQueueStrategy> strategies =
            List.of(new AllocateMessageQueueAveragely(), new AllocateMessageQueueAveragelyByCircle(), new AllocateMessageQueueConsistentHash());
        var random = new Random(1);
        for (int group = 0; group < Integer.parseInt(args[0]); group++) {
            String topic = List.of("orders", "shop%orders", "%RETRY%billing").get(group % 3);
            List<MessageQueue> queues = new ArrayList<>();
            for (String broker : List.of("broker-2", "broker-10", "Broker-a").subList(0, 1 + random.nextInt(3))) {
                for (int id = random.nextInt(12); id >= 0; id--) {
                    queues.add(new MessageQueue(topic, broker, id));
                }
            }
            List<String> ids = new ArrayList<>();
            for (int more = random.nextInt(9); more >= 0; more--) {
                boolean repeats = !ids.isEmpty() && random.nextInt(8) == 0;
                ids.add(repeats ? ids.get(random.nextInt(ids.size())) : "10.0.0." + random.nextInt(30) + "@" + random.nextInt(9_999));
            }
            Collections.sort(queues);
            Collections.sort(ids);
            List<String> askers = new ArrayList<>(ids);
            askers.add("stranger");
            for (String id : askers) {
                List<String> line = new ArrayList<>(List.of(topic, id, String.join(" ", ids), text(queues)));
                strategies.forEach(strategy -> line.add(text(strategy.allocate("group", id, queues, ids))));
                System.out.println(String.join("\t", line));
            }
        }
        Runtime.getRuntime().halt(0);
    }

    private static String text(List<MessageQueue> queues) {
        return queues.stream().map(queue -> queue.getBrokerName() + ":" + queue.getQueueId()).collect(Collectors.joining(" "));
    }
}
