package codeq;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;

import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.stream.Stream;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.condition.EnabledIfEnvironmentVariable;

/** With {@code Prefer: return=minimal}, the server omits what the client has sent. The SDK still returns the whole task. */
@EnabledIfEnvironmentVariable(named = "CODEQ_PROGRAM", matches = ".+")
@Timeout(600)
class MinimalTest {
    @AutoClose
    private final TestServer server = TestServer.start();
    @AutoClose
    private final ApacheTransport http = new ApacheTransport(new Connections(null));
    /** The answers to creations and reports. */
    private final List<String> answers = new CopyOnWriteArrayList<>();
    @AutoClose
    private final Codeq codeq = connect();

    private Codeq connect() {
        Transport recorder = request -> {
            var response = http.send(request);
            if (request.path().matches(Call.TASKS + "(/batch|/batch/results)?\\?.*")) {
                answers.add(response.body());
            }
            return response;
        };
        var client = new Client(recorder, new Cluster(List.of(server.url())), Credentials.from(() -> ""), Duration.ofMinutes(5));
        return new Codeq(client, new Codeq.Options(Json.standard(), List.of(), () -> null), null, ConcurrentHashMap.newKeySet());
    }

    @Test
    void returnsThePayloadThatTheServerStores() {
        var tasks = Stream.of(Map.of("to", "é"), null, "{}", new Json.Raw(" [1, 2.0] ")).map(each -> NewTask.of("a", each)).toList();
        var created = Stream.concat(tasks.stream().map(codeq::create), codeq.createMany(tasks).stream()).toList();
        assertEquals(List.of(false), answers.stream().map(answer -> answer.contains("\"payload\"")).distinct().toList());
        for (var task : created) {
            assertEquals(task.refresh().payload(Json.Raw.class), task.payload(Json.Raw.class));
        }
    }

    @Test
    void keepsThePayloadOfAnEarlierTask() {
        var tasks = Stream.of(null, "later").map(each -> NewTask.of("a", each).key("k").keyMode(NewTask.KeyMode.UNTIL_ENDED)).toList();
        assertEquals(new Json.Raw("null"), codeq.createMany(tasks).get(1).payload(Json.Raw.class));
        assertEquals(new Json.Raw("null"), codeq.create(tasks.get(1)).payload(Json.Raw.class));
    }

    @Test
    void getsNoResultBack() {
        var worker = codeq.worker().handle("a", int.class, number -> "the result").start();
        assertEquals("the result", codeq.create("a", 1).await(String.class));
        worker.close();
        assertEquals(2, answers.size());
        assertFalse(answers.toString().contains("the result"));
    }
}
