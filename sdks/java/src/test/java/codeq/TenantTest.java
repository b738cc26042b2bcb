package codeq;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.condition.EnabledIfEnvironmentVariable;
import org.junit.jupiter.api.io.TempDir;

/** One client whose token depends on the calling thread, and a real server with two tenants. */
@EnabledIfEnvironmentVariable(named = "CODEQ_PROGRAM", matches = ".+")
@Timeout(600)
class TenantTest {
    private static final List<String> TENANTS = List.of("acme", "globex");
    private static final String TOKEN = """
            {"token": "%1$s", "subject": "%1$s", "raw": {"tenantId": "%1$s"}, "eventTypes": ["*"],
             "scopes": ["codeq:claim", "codeq:heartbeat", "codeq:abandon", "codeq:nack", "codeq:result"]}""";

    private final ScopedValue<String> scoped = ScopedValue.newInstance();
    private final ThreadLocal<String> local = new InheritableThreadLocal<>();
    private TestServer server;
    private Codeq codeq;

    @BeforeEach
    void start(@TempDir Path folder) throws Exception {
        var tokens = "{\"tokens\": " + TENANTS.stream().map(TOKEN::formatted).toList() + "}";
        var file = Files.writeString(folder.resolve("tokens.json"), tokens).toString();
        server = TestServer.start("--auth-producer-provider", "static", "--auth-producer-config-file", file,
                "--auth-worker-provider", "static", "--auth-worker-config-file", file);
        codeq = Codeq.builder().endpoints(server.url()).tokenSource(() -> scoped.isBound() ? scoped.get() : local.get()).connect();
    }

    @AfterEach
    void close() {
        codeq.close();
        server.close();
    }

    @Test
    void keepsConcurrentCreationsInTheirTenants() throws Exception {
        var calls = new ArrayList<Callable<Task>>();
        for (int round = 0; round < 50; round++) {
            for (var tenant : TENANTS) {
                calls.add(() -> ScopedValue.where(scoped, tenant).call(() -> codeq.create("mail", tenant).refresh()));
                calls.add(() -> {
                    local.set(tenant);
                    return codeq.create("mail", tenant).refresh();
                });
            }
        }
        try (var threads = Executors.newVirtualThreadPerTaskExecutor()) {
            threads.invokeAll(calls).forEach(Future::resultNow);
        }
        for (var tenant : TENANTS) {
            local.set(tenant);
            assertEquals(100, codeq.queues().get("mail").ready());
        }
    }

    @Test
    void keepsTheGroupsOfTwoWorkersApart() {
        var builder = codeq.worker().handleMany("mail", String.class, 2, Duration.ofMinutes(5),
                items -> items.forEach(item -> item.result(local.get())));
        for (var tenant : TENANTS) {
            local.set(tenant);
            builder.start();
        }
        var tasks = new ArrayList<Task>();
        for (int number = 0; number < 4; number++) {
            local.set(TENANTS.get(number % 2));
            var task = codeq.create("mail", "");
            tasks.add(task);
            while (task.refresh().state() == TaskState.READY) {
                Client.sleep(Duration.ofMillis(10).toNanos());
            }
        }
        for (int number = 0; number < 4; number++) {
            local.set(TENANTS.get(number % 2));
            assertEquals(local.get(), tasks.get(number).await().result(String.class));
        }
    }
}
