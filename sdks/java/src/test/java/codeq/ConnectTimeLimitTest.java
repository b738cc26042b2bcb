package codeq;

import static org.junit.jupiter.api.Assertions.assertDoesNotThrow;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.UnknownHostException;
import org.apache.hc.client5.http.SystemDefaultDnsResolver;
import org.apache.hc.core5.http.io.SocketConfig;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/** The time limit of a request ends between two steps of connecting. */
@Timeout(value = 600, threadMode = Timeout.ThreadMode.SEPARATE_THREAD)
class ConnectTimeLimitTest {
    private ServerSocket server;
    private Connections connections;
    private boolean hasStalled;

    @BeforeEach
    void listen() throws IOException {
        server = new ServerSocket(0, 0, InetAddress.getLoopbackAddress());
    }

    @AfterEach
    void close() throws IOException {
        connections.close();
        server.close();
    }

    @Test
    void reportsATimeoutWhileThePoolPreparesTheConnection() {
        connections = new Connections(null);
        connections.setSocketConfigResolver(route -> {
            stallUntilCancelled();
            return SocketConfig.DEFAULT;
        });
        assertNotSent();
    }

    @Test
    void leavesNoSocketAfterASlowLookup() throws IOException {
        connections = new Connections(null, new SystemDefaultDnsResolver() {
            @Override
            public InetAddress[] resolve(String host) throws UnknownHostException {
                stallUntilCancelled();
                return super.resolve(host);
            }
        });
        assertNotSent();
        try (var socket = server.accept()) {
            socket.setSoTimeout(10_000);
            assertEquals(-1, socket.getInputStream().read());
        }
    }

    private void stallUntilCancelled() {
        hasStalled = true;
        assertDoesNotThrow(() -> Time.until(() -> connections.getTotalStats().getLeased() == 0));
    }

    private void assertNotSent() {
        var transport = new ApacheTransport(connections);
        var endpoint = "http://127.0.0.1:" + server.getLocalPort();
        // On a slow machine, a short limit ends before the request reaches the stall.
        for (long nanos = 50_000_000; !hasStalled; nanos *= 2) {
            var request = new Transport.Request("POST", endpoint, "/tasks", "{}", "", nanos, false);
            var failure = assertThrows(Transport.NotSentException.class, () -> transport.send(request));
            assertEquals("cannot connect: " + Transport.LATE, failure.getMessage());
        }
    }
}
