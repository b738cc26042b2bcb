package codeq;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.sun.net.httpserver.HttpsConfigurator;
import com.sun.net.httpserver.HttpsServer;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.ProxySelector;
import java.net.ServerSocket;
import java.net.Socket;
import java.net.http.HttpClient;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.KeyStore;
import java.time.Duration;
import java.util.List;
import java.util.Scanner;
import java.util.concurrent.Executors;
import javax.net.ssl.KeyManagerFactory;
import javax.net.ssl.SSLContext;
import javax.net.ssl.TrustManagerFactory;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.condition.EnabledOnOs;
import org.junit.jupiter.api.condition.OS;
import org.junit.jupiter.api.io.TempDir;

/** The server has a certificate for localhost, and answers with the port of the client. */
@Timeout(value = 600, threadMode = Timeout.ThreadMode.SEPARATE_THREAD)
class TlsTest {
    private static final String PASSWORD = "example";

    private static Path store;
    private static SSLContext tls;
    private static HttpsServer server;
    private static int port;

    @BeforeAll
    static void start(@TempDir Path folder) throws Exception {
        store = folder.resolve("store.p12");
        run("keytool", "-genkeypair", "-keyalg", "EC", "-dname", "CN=test", "-ext", "san=dns:localhost",
                "-keystore", store.toString(), "-storepass", PASSWORD);
        var entries = KeyStore.getInstance(store.toFile(), PASSWORD.toCharArray());
        var keys = KeyManagerFactory.getInstance("SunX509");
        keys.init(entries, PASSWORD.toCharArray());
        var trust = TrustManagerFactory.getInstance("PKIX");
        trust.init(entries);
        tls = SSLContext.getInstance("TLS");
        tls.init(keys.getKeyManagers(), trust.getTrustManagers(), null);
        server = HttpsServer.create(new InetSocketAddress("127.0.0.1", 0), 0);
        server.setHttpsConfigurator(new HttpsConfigurator(tls));
        server.createContext("/", exchange -> {
            try (exchange) {
                var body = String.valueOf(exchange.getRemoteAddress().getPort()).getBytes(StandardCharsets.UTF_8);
                exchange.getRequestBody().readAllBytes();
                exchange.sendResponseHeaders(200, body.length);
                exchange.getResponseBody().write(body);
            }
        });
        server.start();
        port = server.getAddress().getPort();
    }

    @AfterAll
    static void stop() {
        server.stop(0);
    }

    private static void run(String... command) throws Exception {
        command[0] = Path.of(System.getProperty("java.home"), "bin", command[0]).toString();
        var process = new ProcessBuilder(command).redirectErrorStream(true).start();
        var output = process.inputReader().lines().toList();
        assertEquals(0, process.waitFor(), output.toString());
    }

    private static Codeq.Builder to(String host) {
        return Codeq.builder().endpoints("https://" + host + ":" + port);
    }

    /** On a busy machine, the first handshakes of a JVM exceed the time of an attempt. So a repeatable call connects. */
    private static void callTwice(Codeq.Builder builder) {
        try (var codeq = builder.retryFor(Duration.ofMinutes(5)).connect()) {
            codeq.request("GET", "/", null, int.class);
            assertEquals(codeq.request("POST", "/", 1, int.class), codeq.request("POST", "/", 2, int.class));
        }
    }

    @Test
    void checksTheIssuerAndTheName() {
        callTwice(to("localhost").tls(tls));
        callTwice(to("localhost").http(HttpClient.newBuilder().sslContext(tls).build()));
        for (var builder : List.of(to("localhost"), to("127.0.0.1").tls(tls))) {
            var failure = assertThrows(CodeqException.class, () -> callTwice(builder));
            assertTrue(failure.isDefinite() && failure.isLocal, failure.toString());
        }
    }

    @Test
    void usesTheProxyOfTheJvm() throws Exception {
        var before = ProxySelector.getDefault();
        var threads = Executors.newCachedThreadPool();
        try (var proxy = new ServerSocket(0, 1, InetAddress.getLoopbackAddress())) {
            ProxySelector.setDefault(ProxySelector.of((InetSocketAddress) proxy.getLocalSocketAddress()));
            var calls = threads.submit(() -> callTwice(to("localhost").tls(tls).token("hidden")));
            try (var near = proxy.accept(); var far = new Socket("127.0.0.1", port)) {
                var head = new Scanner(near.getInputStream(), StandardCharsets.UTF_8).useDelimiter("\r\n\r").next();
                assertTrue(head.startsWith("CONNECT localhost:" + port) && !head.contains("hidden"), head);
                near.getOutputStream().write("HTTP/1.1 200 OK\r\n\r\n".getBytes(StandardCharsets.UTF_8));
                threads.submit(() -> near.getInputStream().transferTo(far.getOutputStream()));
                threads.submit(() -> far.getInputStream().transferTo(near.getOutputStream()));
                calls.get();
            }
        } finally {
            ProxySelector.setDefault(before);
            threads.shutdown();
        }
    }

    /** The first address refuses connections, and the second drops them because its backlog is full. */
    @Test
    @EnabledOnOs(OS.LINUX)
    void triesAllAddressesOfAName() throws Exception {
        try (var refusing = new Socket(); var full = new ServerSocket(port, 1, InetAddress.getByName("127.0.0.3"));
                var first = new Socket(); var second = new Socket()) {
            refusing.bind(new InetSocketAddress("127.0.0.2", port));
            first.connect(full.getLocalSocketAddress());
            second.connect(full.getLocalSocketAddress());
            var hosts = store.resolveSibling("hosts");
            Files.write(hosts, List.of("127.0.0.2 localhost", "127.0.0.3 localhost", "127.0.0.1 localhost"));
            run("java", "-Djdk.net.hosts.file=" + hosts, "-Djavax.net.ssl.trustStore=" + store,
                    "-Djavax.net.ssl.trustStorePassword=" + PASSWORD, "-cp", System.getProperty("java.class.path"),
                    TlsTest.class.getName(), "https://localhost:" + port);
        }
    }

    public static void main(String[] endpoints) {
        callTwice(Codeq.builder().endpoints(endpoints));
    }
}
