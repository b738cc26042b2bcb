package codeq.spring;

import codeq.Codeq;
import codeq.CodeqException;
import codeq.Json;
import codeq.TestCodeq;
import codeq.Worker;
import java.time.Duration;
import org.springframework.boot.health.contributor.AbstractHealthIndicator;
import org.springframework.boot.health.contributor.Health;

/** Reports DOWN if the cluster cannot serve requests, or has refused the worker or a schedule. */
final class CodeqHealthIndicator extends AbstractHealthIndicator {
    /** The members of the server's answer that the details show. */
    record Cluster(String status, String summary) {}

    private final Codeq codeq;
    private final boolean hasServer;
    private final CodeqWorker worker;
    private final ScheduleSetter schedules;

    CodeqHealthIndicator(Codeq codeq, Duration timeout, CodeqWorker worker, ScheduleSetter schedules) {
        super("the health check of codeq failed");
        this.codeq = codeq.within(timeout);
        hasServer = !(codeq instanceof TestCodeq);
        this.worker = worker;
        this.schedules = schedules;
    }

    @Override
    protected void doHealthCheck(Health.Builder health) throws Exception {
        health.up();
        if (hasServer) {
            addCluster(health);
        }
        worker.current().ifPresent(current -> addWorker(health, current));
        if (schedules.pending() > 0) {
            health.withDetail("pendingSchedules", schedules.pending());
        }
        if (schedules.refusal() != null) {
            health.down().withDetail("scheduleError", schedules.refusal().getMessage());
        }
    }

    private void addCluster(Health.Builder health) throws Exception {
        try {
            // The application's converter may rename members or refuse unknown ones.
            var answer = codeq.request("GET", "/cluster/health", null, Json.Raw.class);
            var cluster = Json.standard().read(answer.text(), Cluster.class);
            health.withDetail("cluster", cluster.status()).withDetail("summary", cluster.summary());
        } catch (CodeqException failure) {
            health.down().withDetail("code", failure.code()).withDetail("error", failure.getMessage());
        }
    }

    private static void addWorker(Health.Builder health, Worker current) {
        health.withDetail("worker", current.isStopped() ? "stopped" : "running").withDetail("overdue", current.overdue());
        if (current.failure() != null) {
            health.down().withDetail("workerError", current.failure().getMessage());
        }
    }
}
