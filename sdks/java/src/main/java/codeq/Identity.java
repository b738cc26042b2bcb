package codeq;

import java.io.IOException;
import java.net.InetAddress;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.SecureRandom;
import java.util.HexFormat;

/** The names by which a server knows this library and this process. */
final class Identity {
    static final String VERSION = "0.7.0";
    static final String AGENT = "codeq-java/" + VERSION;
    /** The longest names of an instance and a host that a server accepts. */
    private static final int INSTANCE_LENGTH = 64;
    private static final int HOST_LENGTH = 253;
    /** Tells this start of the process from others with the same name, so that a drain does not outlast it. */
    private static final String RUN = HexFormat.of().toHexDigits(new SecureRandom().nextLong());

    private Identity() {}

    /** Returns "host:process". */
    static String instance() {
        var process = ":" + ProcessHandle.current().pid();
        return host(INSTANCE_LENGTH - process.length()) + process;
    }

    /** Returns the value of the header {@code Codeq-Worker}. */
    static String worker(int slots) {
        return "host=" + host(HOST_LENGTH) + ", slots=" + slots + ", run=" + RUN;
    }

    private static String host(int longest) {
        var host = host().strip().replaceAll("[^A-Za-z0-9._-]", "-");
        return host.substring(0, Math.min(host.length(), longest));
    }

    private static String host() {
        // The JDK asks a name server, which can be slow or fail in a container.
        var file = Path.of("/proc/sys/kernel/hostname");
        try {
            return Files.isReadable(file) ? Files.readString(file) : InetAddress.getLocalHost().getHostName();
        } catch (IOException unknown) {
            // The process id still separates the processes of one machine.
            return "";
        }
    }
}
