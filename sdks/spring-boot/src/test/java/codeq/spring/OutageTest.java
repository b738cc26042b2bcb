package codeq.spring;

import static codeq.spring.Applications.LONGEST;
import static codeq.spring.Applications.health;
import static org.assertj.core.api.Assertions.assertThat;
import static org.awaitility.Awaitility.await;

import codeq.Codeq;
import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.io.TempDir;
import org.springframework.boot.health.contributor.Status;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;

/** Tests the start and the health with a stand-in for a server, which answers with the status that a test sets. */
@Timeout(600)
class OutageTest {
    private final Set<String> accepted = ConcurrentHashMap.newKeySet();
    /** The last {@code Authorization} header for each path. */
    private final Map<String, String> tokens = new ConcurrentHashMap<>();
    private volatile int status = 503;
    private HttpServer server;

    static class Reports {
        @CodeqHandler("report")
        @CodeqSchedule(name = "daily", cron = "@daily")
        void report() {}
    }

    @BeforeEach
    void start() throws IOException {
        server = HttpServer.create(new InetSocketAddress("127.0.0.1", 0), 0);
        server.createContext("/", this::answer);
        server.start();
    }

    @AfterEach
    void stop() {
        server.stop(0);
    }

    private void answer(HttpExchange exchange) throws IOException {
        exchange.getRequestBody().readAllBytes();
        var path = exchange.getRequestURI().getPath();
        int code = status == 403 && path.equals("/cluster/health") ? 200 : status;
        tokens.put(path, String.valueOf(exchange.getRequestHeaders().getFirst("Authorization")));
        if (code == 200) {
            accepted.add(path + " " + exchange.getRequestHeaders().getFirst("Authorization"));
        }
        var problem = "{\"code\": \"" + (code == 403 ? "missing_scope" : "no_leader") + "\", \"detail\": \"no\", \"definite\": true}";
        var body = (code == 200 ? "{\"status\": \"healthy\", \"summary\": \"\"}" : problem).getBytes(StandardCharsets.UTF_8);
        exchange.sendResponseHeaders(code, body.length);
        try (exchange) {
            exchange.getResponseBody().write(body);
        }
    }

    private ApplicationContextRunner application() {
        return Applications.with(Reports.class).withPropertyValues(
                "codeq.endpoints=127.0.0.1:" + server.getAddress().getPort(), "codeq.token=example", "codeq.retry-for=0s");
    }

    @Test
    void anOwnerDeclaresTheSchedules() {
        var application = application().withPropertyValues("codeq.worker.enabled=false", "codeq.schedules.owner=shop");
        application.run(context -> {
            assertThat(context.getBean(ScheduleSetter.class).pending()).isEqualTo(1);
            status = 200;
            await().atMost(LONGEST).until(() -> context.getBean(ScheduleSetter.class).pending() == 0);
            assertThat(accepted).containsExactly("/v1/codeq/schedule-owners/shop Bearer example");
        });
        status = 403;
        application.run(context -> assertThat(context).getFailure().hasStackTraceContaining("schedules of \"shop\""));
    }

    @Test
    void schedulesAreSetAfterAnOutage() {
        application().withPropertyValues("codeq.worker.enabled=false").run(context -> {
            assertThat(health(context).getStatus()).isEqualTo(Status.DOWN);
            assertThat(health(context).getDetails()).containsEntry("pendingSchedules", 1);
            status = 200;
            await().atMost(LONGEST).until(() -> context.getBean(ScheduleSetter.class).pending() == 0);
            assertThat(accepted).contains("/v1/codeq/schedules/report/daily Bearer example");
            await().atMost(LONGEST).until(() -> health(context).getStatus().equals(Status.UP));
        });
    }

    @Test
    void refusalsAfterTheStartShowInTheHealth() {
        application().run(context -> {
            status = 403;
            var errors = Set.of("workerError", "scheduleError", "cluster");
            await().atMost(LONGEST).until(() -> health(context).getDetails().keySet().containsAll(errors));
            assertThat(health(context).getStatus()).isEqualTo(Status.DOWN);
        });
    }

    private void assertTokens(ApplicationContextRunner application, String producer, String worker) {
        tokens.clear();
        application.run(context -> await().atMost(LONGEST).untilAsserted(() -> {
            assertThat(tokens).containsEntry("/v1/codeq/schedules/report/daily", "Bearer " + producer);
            assertThat(tokens).anySatisfy((path, token) -> {
                assertThat(path).contains("claim");
                assertThat(token).isEqualTo("Bearer " + worker);
            });
        }));
    }

    @Test
    void theWorkerCanHaveItsOwnToken(@TempDir Path folder) throws IOException {
        var file = Files.writeString(folder.resolve("token"), "renewed");
        var withFile = application().withPropertyValues("codeq.worker-token-file=" + file);
        var customizer = new CodeqCustomizer() {
            @Override
            public void client(Codeq.Builder client) {
                client.tokenSource(() -> "custom");
            }
        };
        assertTokens(application(), "example", "example");
        assertTokens(withFile.withPropertyValues("codeq.worker-token=fixed"), "example", "fixed");
        assertTokens(withFile.withBean(CodeqCustomizer.class, () -> customizer), "custom", "renewed");
        var own = Codeq.builder().endpoints("127.0.0.1:" + server.getAddress().getPort()).token("own");
        assertTokens(withFile.withBean(Codeq.class, own::connect), "own", "own");
    }

    @Test
    void aRefusalStopsTheStart() {
        status = 403;
        application().run(context -> assertThat(context).getFailure().hasStackTraceContaining("set codeq.schedules.enabled=false"));
        application().withPropertyValues("codeq.schedules.enabled=false", "codeq.worker.enabled=false")
                .run(context -> assertThat(context.getBean(ScheduleSetter.class).pending()).isZero());
    }
}
