package codeq;

import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.function.Consumer;
import java.util.function.Predicate;

/** The changes of tasks, queues and operations as they happen; see {@link Codeq#events}. */
public final class EventStream {
    /** The time without data after which a stream counts as broken. The server sends a comment every 15 s. */
    private static final Duration SILENCE = Duration.ofSeconds(45);
    /** The time after which a connection counts as a success. Shorter ones lead to growing pauses. */
    private static final Duration STABLE = Duration.ofSeconds(1);

    private final Client client;
    private List<String> queues = List.of();
    private List<String> types = List.of();
    private String after;

    /**
     * An event. {@code type} is for example {@code task.completed} or {@code queue.paused}; {@code gap} says that
     * events are missing. {@code data} is the whole event.
     */
    public record Event(String id, String type, String queue, String taskId, Instant at, int attempt, String reason, Json.Raw data) {}

    private record Data(String command, String taskId, Instant at, int attempt, String reason) {}

    /** Carries the end of {@link #read} through the transport: the exception of the receiver, or none. */
    private static final class End extends RuntimeException {
        private static final long serialVersionUID = 1;

        End(RuntimeException cause) {
            super(cause);
        }
    }

    EventStream(Client client) {
        this.client = client;
    }

    /** Selects the events of some queues. */
    public EventStream queues(String... names) {
        queues = List.of(names);
        return this;
    }

    /** Selects events by type, for example {@code task.dead}. */
    public EventStream types(String... names) {
        types = List.of(names);
        return this;
    }

    /** Continues after the event with this id. By default, the stream has only new events. */
    public EventStream after(String id) {
        after = id;
        return this;
    }

    /**
     * Passes each event to {@code receive} until it returns false. After a broken connection, the stream continues
     * behind the last event, at any server.
     *
     * @throws CodeqException if the server refuses the stream
     */
    public void read(Predicate<Event> receive) throws InterruptedException {
        long routedAt = System.nanoTime();
        for (int failures = 0; ; ) {
            var call = Call.get("/v1/codeq/events").query(Wire.object("command", queues, "type", types, "after", after));
            call.timeout = SILENCE.toNanos();
            var parser = new Parser(receive);
            long opened = System.nanoTime();
            boolean isLoss = true;
            try {
                client.stream(call, failures + 1, parser);
                routedAt = System.nanoTime();
            } catch (End end) {
                if (end.getCause() instanceof RuntimeException failure) {
                    throw failure;
                }
                return;
            } catch (CodeqException failure) {
                routedAt = failure.isUnrouted() ? routedAt : System.nanoTime();
                boolean isWrongUrl = failure.isUnrouted() && System.nanoTime() - routedAt > client.retryFor;
                if (failure.isFinal() || (failure.isLocal || isWrongUrl) && failures >= client.endpoints.size()) {
                    throw failure;
                }
                isLoss = failure.isLoss();
            }
            failures = parser.hasData && System.nanoTime() - opened >= STABLE.toNanos() ? 1 : failures + 1;
            long pause = isLoss ? Client.pauseAfterLoss(failures, client.endpoints.size(), 0) : Client.pause(failures);
            Thread.sleep(pause / 1_000_000);
        }
    }

    /** Parses the server-sent events of one connection. */
    private final class Parser implements Consumer<String> {
        private final Predicate<Event> receive;
        private boolean hasData;
        private String id = after;
        private String type;
        private String text = "";

        Parser(Predicate<Event> receive) {
            this.receive = receive;
        }

        @Override
        public void accept(String line) {
            hasData = true;
            var value = line.substring(line.indexOf(':') + 1).stripLeading();
            if (line.startsWith("id:")) {
                id = value;
            } else if (line.startsWith("event:")) {
                type = value;
            } else if (line.startsWith("data:")) {
                text += value;
            } else if (line.isEmpty()) {
                after = id;
                if (!text.isEmpty() && !deliver()) {
                    throw new End(null);
                }
                text = "";
            }
        }

        private boolean deliver() {
            try {
                var data = StandardJson.INSTANCE.read(text, Data.class);
                return receive.test(
                        new Event(id, type, data.command(), data.taskId(), data.at(), data.attempt(), data.reason(), new Json.Raw(text)));
            } catch (RuntimeException failure) {
                throw new End(failure);
            }
        }
    }
}
