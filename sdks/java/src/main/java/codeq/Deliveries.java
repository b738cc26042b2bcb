package codeq;

import java.time.Instant;
import java.util.List;
import java.util.Objects;

/** The results that their webhooks have not accepted; see {@link Codeq#deliveries}. */
public final class Deliveries {
    private final Codeq codeq;

    /** The state of a delivery. */
    public enum State {
        /** The server tries to call the webhook. */
        PENDING,
        /** The server has given up. */
        FAILED
    }

    /**
     * The result of a task on its way to a webhook.
     *
     * @param tries the number of calls so far
     * @param error the reason why the last call failed, or null
     * @param endedAt the time at which the task ended
     */
    public record Delivery(
            String taskId, @WireName("command") String queue, String webhook, State state, int tries, String error, Instant endedAt) {}

    private record Counts(long redelivered) {}

    private record Found(List<Delivery> webhooks) {}

    Deliveries(Codeq codeq) {
        this.codeq = codeq;
    }

    /** Lists the results that wait for their webhook, or have failed. A queue or state of null selects all. */
    public ListPage<Delivery> list(String queue, State state) {
        return ListPage.read(codeq, "/v1/codeq/webhooks", Wire.object("command", queue, "state", state), Found.class, Found::webhooks);
    }

    /** Sends the result of an ended task to its webhook again. */
    public Delivery redeliver(String taskId) {
        return codeq.send(Call.post(Call.task(taskId, "/redeliver"), null).once(), Delivery.class);
    }

    /**
     * Sends the results that meet all conditions again, and returns their number. A condition of null selects all,
     * except that a state of null selects the failed ones.
     */
    public long redeliverMany(String queue, State state, String urlPrefix, Instant finishedAfter, Instant finishedBefore) {
        var body = Wire.object(
                "command", queue, "state", Objects.toString(state, null), "urlPrefix", urlPrefix,
                "finishedAfter", Objects.toString(finishedAfter, null), "finishedBefore", Objects.toString(finishedBefore, null));
        return codeq.send(Call.post("/v1/codeq/webhooks/redeliver", body).once(), Counts.class).redelivered();
    }
}
