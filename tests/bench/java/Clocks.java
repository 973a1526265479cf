import com.sun.management.OperatingSystemMXBean;
import java.io.File;
import java.io.IOException;
import java.lang.management.ManagementFactory;
import java.nio.file.Files;
import java.util.Arrays;
import java.util.List;

/** The times that a measurement reads at its start and its end. */
final class Clocks {
    private static final OperatingSystemMXBean SYSTEM =
        (OperatingSystemMXBean) ManagementFactory.getOperatingSystemMXBean();
    private static final List<File> COMPILERS = Arrays.stream(new File("/proc/self/task").listFiles())
        .filter(thread -> read(thread, "comm").contains(" CompilerThre")).toList();

    private Clocks() {}

    /** The clock, the processor time of the process, and the part of it that the JIT compiler took, in nanoseconds. */
    static long[] now() {
        long jit = COMPILERS.stream().mapToLong(thread -> Long.parseLong(read(thread, "schedstat").split(" ")[0])).sum();
        return new long[] {System.nanoTime(), SYSTEM.getProcessCpuTime(), jit};
    }

    /** A file of a thread in /proc. Empty if the thread has ended. */
    private static String read(File thread, String file) {
        try {
            return Files.readString(thread.toPath().resolve(file));
        } catch (IOException ended) {
            return "";
        }
    }
}
