import java.lang.reflect.Method;
import java.util.Arrays;
import org.apache.rocketmq.client.ClientConfig;
import org.apache.rocketmq.client.exception.MQClientException;
import org.apache.rocketmq.client.impl.MQClientManager;

/**
 * Launch CLASS ARGUMENT...: runs the main method of a program, and then ends the process, with the exit code 1 after an exception. If the
 * first argument is an address, it has to be that of a name server.
 */
public class Launch {
    public static void main(String[] args) {
        // Without `halt`, the threads of a client would keep the process running.
        try {
            // This runs the static blocks of the program, which may set properties of the client.
            Method main = Class.forName(args[0]).getMethod("main", String[].class);
            if (args.length > 1 && args[1].contains(":")) {
                loadClient(args[1]);
            }
            main.invoke(null, (Object) Arrays.copyOfRange(args, 1, args.length));
        } catch (Throwable failure) {
            failure.printStackTrace();
            Runtime.getRuntime().halt(1);
        }
        Runtime.getRuntime().halt(0);
    }

    /**
     * Looks up a route with a client that has no background tasks. The first lookup of a process loads many classes, and can take more than 3 s
     * on a busy machine. Other threads of a started client wait no longer for it: they fail, or send with the route of the default topic.
     */
    private static void loadClient(String nameServer) throws Exception {
        var config = new ClientConfig();
        config.setNamesrvAddr(nameServer);
        config.setInstanceName("launch");
        var api = MQClientManager.getInstance().getOrCreateMQClientInstance(config).getMQClientAPIImpl();
        api.start();
        try {
            api.getTopicRouteInfoFromNameServer("TBW102", 60_000);
        } catch (MQClientException noSuchTopic) {
            // Only brokers that create topics have this one.
        }
        api.shutdown();
    }
}
