package codeq;

import java.io.IOException;
import java.net.InetAddress;
import java.nio.file.Files;
import java.nio.file.Path;

/** The names by which a server knows this library and this process. */
final class Identity {
    static final String VERSION = "0.4.0";
    static final String AGENT = "codeq-java/" + VERSION;
    /** The longest name of an instance that a server accepts. */
    private static final int INSTANCE_LENGTH = 64;

    private Identity() {}

    /** Returns "host:process". */
    static String instance() {
        var host = host().strip().replaceAll("[^A-Za-z0-9._:-]", "-");
        var process = ":" + ProcessHandle.current().pid();
        return host.substring(0, Math.min(host.length(), INSTANCE_LENGTH - process.length())) + process;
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
