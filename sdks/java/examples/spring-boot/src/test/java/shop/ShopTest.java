package shop;

import static org.assertj.core.api.Assertions.assertThat;
import static org.awaitility.Awaitility.await;

import codeq.Codeq;
import codeq.TaskState;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpRequest.BodyPublishers;
import java.net.http.HttpResponse;
import java.net.http.HttpResponse.BodyHandlers;
import java.time.Duration;
import java.util.UUID;
import org.junit.jupiter.api.Test;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.test.context.SpringBootTest;
import org.springframework.boot.test.web.server.LocalServerPort;
import tools.jackson.databind.json.JsonMapper;

/** Tests the application with the server of {@code codeq dev}, or with the one in {@code CODEQ_ENDPOINTS}. */
@SpringBootTest(webEnvironment = SpringBootTest.WebEnvironment.RANDOM_PORT)
class ShopTest {
    private static final Duration LONGEST = Duration.ofMinutes(2);

    private final HttpClient http = HttpClient.newHttpClient();

    @Autowired
    private Codeq codeq;

    @Autowired
    private JsonMapper mapper;

    @LocalServerPort
    private int port;

    private HttpRequest.Builder request(String path) {
        return HttpRequest.newBuilder(URI.create("http://localhost:" + port + path));
    }

    private HttpResponse<String> get(String path) throws Exception {
        return http.send(request(path).build(), BodyHandlers.ofString());
    }

    /** Returns the id of the task. */
    private String order(String number, String customer) throws Exception {
        var body = BodyPublishers.ofString(mapper.writeValueAsString(new Orders.Order(number, customer)));
        var answer = http.send(request("/orders").header("Content-Type", "application/json").POST(body).build(), BodyHandlers.ofString());
        assertThat(answer.statusCode()).isEqualTo(202);
        return mapper.readTree(answer.body()).get("confirmation").asString();
    }

    @Test
    void confirmsEachOrderOnce() throws Exception {
        var number = UUID.randomUUID().toString();
        var id = order(number, "you@example.org");
        assertThat(order(number, "you@example.org")).isEqualTo(id);
        assertThat(codeq.task(id).await(String.class, LONGEST)).isEqualTo("sent to you@example.org");
        assertThat(codeq.task(order(number + "-2", "nobody")).await(LONGEST).state()).isEqualTo(TaskState.FAILED);
        await().atMost(LONGEST).until(() -> get("/actuator/metrics/codeq.attempts?tag=outcome:failed").statusCode() == 200);
    }

    @Test
    void hasItsScheduleAndIsHealthy() {
        await().atMost(LONGEST).until(() -> !codeq.schedules().list("digest").all().toList().isEmpty());
        assertThat(codeq.schedules().run("digest", "daily").await(String.class, LONGEST)).isEqualTo("sent to team@example.org");
        await().atMost(LONGEST).until(() -> get("/actuator/health/codeq").statusCode() == 200);
    }
}
