package codeq.spring;

import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import org.springframework.boot.context.properties.ConfigurationProperties;
import org.springframework.boot.context.properties.bind.DefaultValue;

/**
 * The properties below {@code codeq}. For one that is null, the default of the SDK applies.
 *
 * @param endpoints URLs of all nodes of the cluster. Default: http://localhost:8080.
 * @param token Token that authenticates the application.
 * @param tokenFile File that contains the token, if no token is set. The client reads it again when the token is renewed.
 * @param workerToken Token with which the worker claims tasks. Default: the token of the application.
 * @param workerTokenFile File that contains the token of the worker, if no worker token is set.
 * @param retryFor Time for which the client repeats a call that no server accepts. Default: 30s.
 * @param healthTimeout Time for which the health indicator waits for a server.
 * @param worker Options of the worker.
 * @param schedules Options of the declared schedules.
 */
@ConfigurationProperties("codeq")
public record CodeqProperties(
        List<String> endpoints, String token, Path tokenFile, String workerToken, Path workerTokenFile,
        Duration retryFor, @DefaultValue("2s") Duration healthTimeout, @DefaultValue Worker worker,
        @DefaultValue Schedules schedules) {

    /**
     * The properties below {@code codeq.worker}.
     *
     * @param enabled Whether this process runs the handlers.
     * @param queues Queues to process. Default: all that have a handler.
     * @param slots Number of tasks that run at the same time. Default: 8.
     * @param lease Time after which another worker gets the tasks of this one if it crashes. Default: 30s.
     * @param grace Time that running handlers have when the application stops. Then they are interrupted. Default: 25s.
     * @param maxOverdue Number of handlers that may run without a slot after their time limit. Default: 100.
     * @param instance Name of this process at the server. Default: the host and the process id.
     * @param countInterrupted Whether an attempt fails if the stop of the application interrupts it. Otherwise, the attempt does not count.
     */
    public record Worker(
            @DefaultValue("true") boolean enabled, @DefaultValue List<String> queues, Integer slots, Duration lease, Duration grace,
            Integer maxOverdue, String instance, @DefaultValue("false") boolean countInterrupted) {}

    /**
     * The properties below {@code codeq.schedules}.
     *
     * @param enabled Whether this process sets the declared schedules when it starts. That needs a producer's token.
     * @param owner Name under which the application declares its schedules. The server deletes the owner's other ones.
     */
    public record Schedules(@DefaultValue("true") boolean enabled, String owner) {}

    /** Omits the tokens. */
    @Override
    public String toString() {
        return "CodeqProperties[endpoints=" + endpoints + ", worker=" + worker + ", schedules=" + schedules + "]";
    }
}
