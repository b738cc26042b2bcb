package codeq;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.nio.charset.StandardCharsets;
import java.time.Instant;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/** Webhooks and events. */
@Timeout(600)
class NotificationTest {
    private static WebhookCall read(String secret, long ageSeconds) {
        var body = "{\"taskId\":\"7\",\"eventType\":\"mail\",\"state\":\"DEAD\"}".getBytes(StandardCharsets.UTF_8);
        var stamp = String.valueOf(Instant.now().getEpochSecond() - ageSeconds);
        var signatures = "v1,other " + WebhookCall.signature("key", "call-1." + stamp + ".", body);
        return WebhookCall.read(
                Map.of("webhook-id", "call-1", "webhook-timestamp", stamp, "webhook-signature", signatures)::get, body, secret);
    }

    @Test
    void checksWebhookCalls() {
        // The server's tests have the same value.
        assertEquals("v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=", WebhookCall.signature(
                "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw", "msg_p5jXN8AQM9LWM0D4loKWxJek.1614265330.",
                "{\"test\": 2432232314}".getBytes(StandardCharsets.UTF_8)));
        assertEquals(new WebhookCall("call-1", "7", "mail", TaskState.DEAD, null, null, 0), read("key", 0));
        assertEquals(WebhookCall.INVALID_SIGNATURE, assertThrows(CodeqException.class, () -> read("wrong", 0)).code());
        assertEquals(WebhookCall.INVALID_SIGNATURE, assertThrows(CodeqException.class, () -> read("key", 3600)).code());
    }

    @Test
    void continuesEventsAfterABrokenConnection() throws Exception {
        try (var server = new MemoryHttp() {
            @Override
            Transport.Response treat(Transport.Request request, Transport.Response answer) {
                return new Transport.Response(200, request.path().endsWith("?type=task.dead&after=1")
                        ? "id: 2\nevent: task.dead\ndata: {\"taskId\":\"b\"}\n\n"
                        : ": comment\n\nid: 1\nevent: task.dead\ndata: {\"taskId\":\"a\"}\n\nid: 2\nevent: task.dead\ndata: {\"tas", false);
            }
        }; var codeq = Codeq.builder().endpoints(server.url()).connect()) {
            var seen = new ArrayList<String>();
            codeq.events().types("task.dead").read(event -> seen.add(event.id() + event.taskId()) && seen.size() < 2);
            assertEquals(List.of("1a", "2b"), seen);
        }
    }

    @Test
    void listsAndRepeatsDeliveries() throws Exception {
        var delivery = """
                {"taskId": "t1", "command": "mail", "webhook": "https://example.org", "state": "FAILED", "tries": 5,
                 "error": "status 500", "endedAt": "1970-01-01T00:00:00Z"}""";
        var answers = Map.of(
                "GET /v1/codeq/webhooks?command=mail&state=FAILED", "{\"webhooks\": [" + delivery + "]}",
                "POST /v1/codeq/tasks/t1/redeliver?redirect=false", delivery,
                "POST /v1/codeq/webhooks/redeliver?redirect=false", "{\"matched\": 3, \"redelivered\": 2}");
        try (var server = new MemoryHttp() {
            @Override
            Transport.Response treat(Transport.Request request, Transport.Response answer) {
                var text = answers.get(request.method() + " " + request.path());
                return text == null ? answer : new Transport.Response(200, text, false);
            }
        }; var codeq = Codeq.builder().endpoints(server.url()).connect()) {
            var failed = Deliveries.State.FAILED;
            var expected = new Deliveries.Delivery("t1", "mail", "https://example.org", failed, 5, "status 500", Instant.EPOCH);
            assertEquals(List.of(expected), codeq.deliveries().list("mail", failed).items());
            assertEquals(expected, codeq.deliveries().redeliver("t1"));
            assertEquals(2, codeq.deliveries().redeliverMany("mail", failed, null, Instant.EPOCH, null));
        }
    }
}
