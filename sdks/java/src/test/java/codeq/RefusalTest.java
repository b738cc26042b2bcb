package codeq;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.function.Function;
import java.util.logging.Logger;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/** A server that refuses claims and reports. */
@Timeout(120)
class RefusalTest {
    private static final String NO_SPACE = """
            {"code": "no_space", "status": 507, "detail": "the disk is full", "definite": true, "retryAfterMs": 200}""";

    private final Logger log = Logger.getLogger("codeq");
    private final BlockingQueue<String> logged = new LinkedBlockingQueue<>();
    private final AtomicBoolean hasSpace = new AtomicBoolean();

    @BeforeEach
    void recordTheLog() {
        log.setFilter(entry -> logged.add(entry.getMessage()));
    }

    @AfterEach
    void restoreTheLog() {
        log.setFilter(null);
    }

    /** Returns a client whose server gets only the requests for which {@code refuse} returns null. */
    private static Codeq refusing(Function<Transport.Request, Transport.Response> refuse) {
        var memory = new MemoryServer();
        Transport transport = request -> {
            var refusal = refuse.apply(request);
            return refusal == null ? memory.send(request) : refusal;
        };
        var client = new Client(transport, List.of("memory"), Credentials.fixed(""), Duration.ofSeconds(30));
        return new TestCodeq(memory, client, new Codeq.Options(Json.standard(), List.of(), () -> null));
    }

    private static Transport.Response asItem(String problem) {
        return new Transport.Response(200, "{\"results\": [" + problem + "]}", false);
    }

    private static void awaitText(BlockingQueue<String> texts, String part) throws InterruptedException {
        var text = texts.take();
        while (!text.contains(part)) {
            text = texts.take();
        }
    }

    @Test
    void keepsTheMessageBesideTheRefusalOfAReport() {
        var refusal = asItem("""
                {"code": "invalid_delay", "status": 400, "detail": "too long", "definite": true}""");
        try (var codeq = refusing(request -> request.path().contains("/results") && request.body().contains("delaySeconds") ? refusal : null)) {
            codeq.worker().consume("a", int.class, number -> {
                throw JobException.retry(Duration.ofHours(2), "locked");
            }).start();
            assertEquals("too long (invalid_delay): locked", codeq.create(NewTask.of("a", 1).maxAttempts(1)).await().error());
        }
    }

    @Test
    void repeatsClaimsWhileTheServerHasNoSpace() throws Exception {
        var refusal = new Transport.Response(507, NO_SPACE, false);
        try (var codeq = refusing(request -> !hasSpace.get() && request.path().contains("claim") ? refusal : null)) {
            codeq.worker().handle("a", int.class, number -> number).start();
            var task = codeq.create("a", 7);
            awaitText(logged, "no server accepts claims: the disk is full");
            hasSpace.set(true);
            assertEquals(7, task.await(int.class));
        }
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void repeatsResultsWithoutSpaceAndDelaysNoOther(boolean isItem) throws Exception {
        var extensions = new LinkedBlockingQueue<String>();
        try (var codeq = refusing(request -> {
            if (request.path().contains("heartbeat")) {
                extensions.add(request.body());
            }
            if (hasSpace.get() || !request.path().contains("/results") || !request.body().contains("large")) {
                return null;
            }
            return isItem && request.body().split("taskId").length == 2 ? asItem(NO_SPACE) : new Transport.Response(507, NO_SPACE, false);
        })) {
            codeq.worker().lease(Duration.ofSeconds(15)).handle("a", String.class, text -> text).start();
            var large = new ArrayList<Task>();
            // One more than the worker has senders.
            for (int count = 0; count < 5; count++) {
                large.add(codeq.create(NewTask.of("a", "large").maxAttempts(1)));
                awaitText(logged, "is repeated until the server has space: the disk is full");
            }
            assertEquals("small", codeq.create("a", "small").await(String.class));
            awaitText(extensions, large.get(4).id());
            hasSpace.set(true);
            large.forEach(task -> assertEquals("large", task.await(String.class)));
        }
    }
}
