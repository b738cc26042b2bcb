package codeq.spring;

import codeq.Codeq;
import codeq.CodeqException;
import codeq.Json;
import codeq.TestCodeq;
import codeq.Worker;
import java.time.Duration;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.function.BiFunction;
import java.util.stream.Stream;

/** Reports DOWN if the cluster cannot serve requests, or has refused the worker or a schedule. */
final class HealthCheck {
    /** The members of the server's answer that the details show. */
    record Cluster(String status, String summary) {}

    private final Codeq codeq;
    private final boolean hasServer;
    private final CodeqWorker worker;
    private final ScheduleSetter schedules;

    HealthCheck(Codeq codeq, Duration timeout, CodeqWorker worker, ScheduleSetter schedules) {
        this.codeq = codeq.within(timeout);
        hasServer = !(codeq instanceof TestCodeq);
        this.worker = worker;
        this.schedules = schedules;
    }

    /** Passes the status and the details to {@code report}. */
    <H> H run(BiFunction<String, Map<String, Object>, H> report) {
        var details = new LinkedHashMap<String, Object>();
        if (hasServer) {
            addCluster(details);
        }
        worker.current().ifPresent(current -> addWorker(details, current));
        if (schedules.pending() > 0) {
            details.put("pendingSchedules", schedules.pending());
        }
        if (schedules.refusal() != null) {
            details.put("scheduleError", schedules.refusal().getMessage());
        }
        boolean isDown = Stream.of("error", "workerError", "scheduleError").anyMatch(details::containsKey);
        return report.apply(isDown ? "DOWN" : "UP", details);
    }

    private void addCluster(Map<String, Object> details) {
        try {
            // The application's converter may rename members or refuse unknown ones.
            var answer = codeq.request("GET", "/cluster/health", null, Json.Raw.class);
            var cluster = Json.standard().read(answer.text(), Cluster.class);
            details.put("cluster", cluster.status());
            details.put("summary", cluster.summary());
        } catch (CodeqException failure) {
            details.put("code", failure.code());
            details.put("error", failure.getMessage());
        } catch (Exception failure) {
            details.put("error", failure.toString());
        }
    }

    private static void addWorker(Map<String, Object> details, Worker current) {
        details.put("worker", current.isStopped() ? "stopped" : "running");
        details.put("overdue", current.overdue());
        if (current.failure() != null) {
            details.put("workerError", current.failure().getMessage());
        }
    }
}
