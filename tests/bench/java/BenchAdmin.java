import java.io.ByteArrayOutputStream;
import java.io.PrintStream;
import org.apache.rocketmq.tools.command.MQAdminStartup;

/**
 * Runs the command of Apache's mqadmin in its arguments twice. It prints an empty line after the first run, and then the time and the number of
 * output lines of the second, which the start of the JVM no longer delays.
 */
public final class BenchAdmin {
    private static final PrintStream OUTPUT = System.out;
    private static final PrintStream ERRORS = System.err;

    public static void main(String[] arguments) {
        System.setProperty("rocketmq.home.dir", System.getProperty("user.home"));
        run(arguments);
        OUTPUT.println();
        long began = System.nanoTime();
        ByteArrayOutputStream printed = run(arguments);
        long nanos = System.nanoTime() - began;
        OUTPUT.printf("{\"requests\":%d,\"wall_ns\":%d}%n", printed.toString().lines().count(), nanos);
        Runtime.getRuntime().halt(0);
    }

    private static ByteArrayOutputStream run(String[] arguments) {
        ByteArrayOutputStream printed = new ByteArrayOutputStream();
        ByteArrayOutputStream errors = new ByteArrayOutputStream();
        System.setOut(new PrintStream(printed));
        System.setErr(new PrintStream(errors));
        MQAdminStartup.main(arguments);
        // mqadmin reports a failure only by printing a stack trace.
        if (errors.toString().contains("\tat ")) {
            ERRORS.print(errors);
            Runtime.getRuntime().halt(1);
        }
        return printed;
    }
}
