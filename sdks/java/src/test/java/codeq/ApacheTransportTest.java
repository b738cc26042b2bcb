package codeq;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.FutureTask;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/** The test plays the server, byte by byte. */
@Timeout(value = 600, threadMode = Timeout.ThreadMode.SEPARATE_THREAD)
class ApacheTransportTest {
    private static final String OK = "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\né";
    private static final Duration LONG = Duration.ofMinutes(1);

    private ServerSocket server;
    private String endpoint;
    private Transport transport;
    private Thread caller;

    @BeforeEach
    void listen() throws IOException {
        server = new ServerSocket(0, 0, InetAddress.getLoopbackAddress());
        endpoint = "http://127.0.0.1:" + server.getLocalPort() + "/prefix";
        transport = new ApacheTransport(new Connections(null));
    }

    @AfterEach
    void close() throws IOException {
        transport.close();
        server.close();
    }

    @ParameterizedTest
    @ValueSource(strings = {
        OK, "HTTP/1.1 103 Early Hints\r\nLink: a\r\n\r\n" + OK,
        "HTTP/1.1 200 OK\r\nTransfer-Encoding: Chunked\r\n\r\n2;a=b\r\né\r\n0\r\nTrailer: a\r\n\r\n",
    })
    void readsAnswersOnOneConnection(String text) throws Exception {
        var first = post(LONG);
        try (var socket = server.accept()) {
            var request = answer(socket, text);
            assertTrue(request.startsWith("POST /prefix/tasks HTTP/1.1\r\n") && request.contains("\r\nAuthorization: Bearer t\r\n"), request);
            assertEquals("é", first.get().body());
            var second = post(LONG);
            answer(socket, "HTTP/1.1 204 No Content\r\nIdempotency-Replayed: true\r\n\r\n");
            assertEquals(new Transport.Response(204, "", true), second.get());
        }
    }

    @ParameterizedTest
    @ValueSource(strings = {OK, "HTTP/1.0 200 OK\r\n\r\né"})
    void sendsNothingOnAConnectionThatTheServerHasClosed(String text) throws Exception {
        for (int turn = 0; turn < 2; turn++) {
            var call = post(LONG);
            try (var socket = server.accept()) {
                answer(socket, text);
            }
            assertEquals("é", call.get().body());
        }
    }

    @ParameterizedTest
    @ValueSource(strings = {
        "", "SSH-2.0-OpenSSH\r\n", "HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\n{}", "HTTP/1.1 200 OK\r\nContent-Length: -1\r\n\r\n",
        "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\n{}\r\n", "HTTP/1.1 200 OK\r\nno header\r\n\r\n",
    })
    void refusesBrokenAnswers(String text) throws Exception {
        var call = post(LONG);
        try (var socket = server.accept()) {
            answer(socket, text);
        }
        var failure = failureOf(call);
        assertTrue(failure instanceof IOException && !(failure instanceof Transport.NotSentException), failure.toString());
    }

    @Test
    void refusesAnEndlessLine() throws Exception {
        var call = post(LONG);
        try (var socket = server.accept()) {
            answer(socket, "x".repeat(66_000));
            assertTrue(failureOf(call).getMessage().contains("line length"));
        }
    }

    @Test
    void endsWithTheTimeLimitOrAnInterruption() throws Exception {
        var interrupted = post(LONG);
        try (var socket = server.accept()) {
            answer(socket, "HTTP/1.1 200 OK\r\n");
            caller.interrupt();
            assertEquals(InterruptedException.class, failureOf(interrupted).getClass());
        }
        assertEquals(Transport.LATE, failureOf(post(Duration.ofSeconds(2))).getMessage());
    }

    @Test
    void reportsAnInterruptionBeforeItHasAConnection() {
        Thread.currentThread().interrupt();
        assertThrows(InterruptedException.class, () -> transport.send(request(endpoint, "/tasks", "{}", LONG)));
    }

    @Test
    void knowsThatARefusedConnectionSendsNothing() throws Exception {
        server.close();
        assertEquals(Transport.NotSentException.class, failureOf(post(LONG)).getClass());
    }

    @Test
    void closesIdleConnectionsAfterATimeout() throws Exception {
        var first = post(LONG);
        try (var older = server.accept()) {
            var second = post(LONG);
            try (var newer = server.accept()) {
                answer(older, OK);
                first.get();
                answer(newer, OK);
                second.get();
                assertTrue(failureOf(post(Duration.ofMillis(200))).getMessage().endsWith(Transport.LATE));
                assertEquals(-1, older.getInputStream().read());
            }
        }
    }

    @Test
    void limitsTheTimeForWriting() {
        var large = request(endpoint, "/tasks", "x".repeat(16 << 20), Duration.ofMillis(500));
        assertTrue(assertThrows(IOException.class, () -> transport.send(large)).getMessage().endsWith(Transport.LATE));
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void keepsNoConnectionWhenItIsClosed(boolean isRunning) throws Exception {
        var call = post(LONG);
        try (var socket = server.accept()) {
            if (isRunning) {
                transport.close();
            }
            answer(socket, OK);
            assertEquals("é", call.get().body());
            if (!isRunning) {
                transport.close();
            }
            // The end of the connection has arrived, long before that of an idle one.
            socket.setSoTimeout(10_000);
            assertEquals(-1, socket.getInputStream().read());
        }
    }

    private static Transport.Request request(String endpoint, String path, String body, Duration limit) {
        return new Transport.Request("POST", endpoint, path, body, "t", limit.toNanos(), false);
    }

    private FutureTask<Transport.Response> post(Duration limit) {
        var call = new FutureTask<>(() -> transport.send(request(endpoint, "/tasks", "{}", limit)));
        caller = Worker.daemon(call, "caller");
        caller.start();
        return call;
    }

    /** Reads a request, answers it and returns it. */
    private static String answer(Socket socket, String text) throws IOException {
        var request = new StringBuilder();
        while (request.indexOf("\r\n\r\n{}") < 0) {
            int letter = socket.getInputStream().read();
            assertTrue(letter >= 0, "the connection has ended");
            request.append((char) letter);
        }
        socket.getOutputStream().write(text.getBytes(StandardCharsets.UTF_8));
        return request.toString();
    }

    private static Throwable failureOf(FutureTask<Transport.Response> call) {
        return assertThrows(ExecutionException.class, call::get).getCause();
    }
}
