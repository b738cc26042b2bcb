package codeq;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.lang.reflect.Type;
import java.net.URI;
import java.net.http.HttpClient;
import java.nio.file.Path;
import java.security.NoSuchAlgorithmException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Locale;
import java.util.Objects;
import java.util.Set;
import java.util.concurrent.Callable;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.Function;
import java.util.function.Supplier;
import javax.net.ssl.SSLContext;

/**
 * A client of a codeq cluster: creates tasks, awaits results and starts workers. It is safe for concurrent use. Create one per program.
 *
 * <pre>{@code
 * try (var codeq = Codeq.connect()) {
 *     codeq.worker().handle("mail", Mail.class, mail -> "sent to " + mail.to()).start();
 *     System.out.println(codeq.create("mail", new Mail("you@example.org")).await(String.class));
 * }
 * }</pre>
 *
 * <p>A failed call throws a {@link CodeqException} with the server's stable code. The client repeats a call if no server accepted it, or if
 * the answer was lost and repeating is harmless. Creating a task is harmless to repeat, because each task has an idempotency key.
 */
public sealed class Codeq implements AutoCloseable permits TestCodeq {
    private static final String DEFAULT_ENDPOINT = "http://localhost:8080";
    /** The longest time that a server waits for a result. */
    private static final Duration LONGEST_WAIT = Duration.ofSeconds(60);

    private static final long ANSWER_TIME = Duration.ofSeconds(2).toNanos();

    private final Client client;
    private final Options options;
    /** The time limit for each call, or null. */
    private final Duration limit;
    private final Set<Worker> workers;

    /** The code of the program that a client calls. */
    record Options(Json json, List<CreateMiddleware> middleware, Supplier<TraceContext> trace) {}

    Codeq(Client client, Options options, Duration limit, Set<Worker> workers) {
        this.client = client;
        this.options = options;
        this.limit = limit;
        this.workers = workers;
    }

    /**
     * Returns a client for the servers in the environment variable {@code CODEQ_ENDPOINTS}, which separates URLs by commas, or for
     * {@code http://localhost:8080}. The environment variable {@code CODEQ_TOKEN} contains the token. The client connects with the first
     * call.
     */
    public static Codeq connect() {
        return builder().connect();
    }

    /** Returns a builder for a client with options. */
    public static Builder builder() {
        return new Builder();
    }

    /**
     * Returns a client for tests, which needs no server. It runs tasks and batches in memory, without delays, backoff
     * or the expiry of leases, and logs a warning for schedules and for each option that it ignores. Other calls, such
     * as those for lists, fail with the code {@code route_not_found}. {@link TestServer} has all rules of a server.
     */
    public static TestCodeq inMemory() {
        return new Builder().inMemory();
    }

    /** Options of a client. */
    public static final class Builder {
        private List<String> endpoints;
        private Credentials credentials = Credentials.fromEnvironment();
        private Duration retryFor = Duration.ofSeconds(30);
        private Json json = Json.standard();
        private HttpClient http;
        private SSLContext tls;
        private Supplier<TraceContext> trace = () -> null;
        private final List<CreateMiddleware> middleware = new ArrayList<>();

        private Builder() {
            var named = System.getenv("CODEQ_ENDPOINTS");
            endpoints = List.of((named == null || named.isBlank() ? DEFAULT_ENDPOINT : named).split(","));
        }

        /** Sets the URLs of the servers. Pass all nodes of a cluster: the client uses another one if a node does not answer. */
        public Builder endpoints(String... urls) {
            endpoints = List.of(urls);
            return this;
        }

        /** Sets the token that authenticates the client. */
        public Builder token(String token) {
            credentials = Credentials.fixed(token);
            return this;
        }

        /**
         * Sets a function that returns the current token. The client calls it before each request, also from several
         * threads, so it should cache its token. A worker keeps running while the server refuses an expired one.
         *
         * <p>The token may depend on the calling thread. A worker calls the function from threads of its own, which
         * have neither the scoped values nor the plain thread-local values of the thread that started the worker.
         */
        public Builder tokenSource(Callable<String> source) {
            credentials = Credentials.from(Objects.requireNonNull(source));
            return this;
        }

        /**
         * Sets a file that contains the token. The client reads it again every 10 s, and when the server refuses the
         * token. Default: the environment variable {@code CODEQ_TOKEN_FILE}, if {@code CODEQ_TOKEN} is not set.
         */
        public Builder tokenFile(Path file) {
            credentials = Credentials.from(Objects.requireNonNull(file));
            return this;
        }

        /**
         * Sets a function that returns the trace of the calling thread, or null. A task keeps the trace of its
         * creation.
         */
        public Builder trace(Supplier<TraceContext> current) {
            trace = Objects.requireNonNull(current);
            return this;
        }

        /** Adds middleware for the creation of tasks. The first one is the outermost. */
        public Builder use(CreateMiddleware next) {
            middleware.add(Objects.requireNonNull(next));
            return this;
        }

        /**
         * Sets how long the client repeats a call that no server accepts. With 0, the client tries each server once.
         * The limit includes the wait for an answer, but each server gets at least 1 s. Default: 30 s.
         */
        public Builder retryFor(Duration longest) {
            retryFor = longest;
            return this;
        }

        /** Sets the converter for payloads and results. Default: {@link Json#standard}. */
        public Builder json(Json json) {
            this.json = json;
            return this;
        }

        /** Sets the trusted certificates and the client certificate. Default: those of the JVM. */
        public Builder tls(SSLContext context) {
            tls = context;
            return this;
        }

        /**
         * Replaces the HTTP client, for example for a proxy with a password. The SDK cannot close the connections of
         * such a client, and it tries only the first address of a name. Concurrent creations do not share a request,
         * because the client may add a trace or other context of the calling thread.
         */
        public Builder http(HttpClient http) {
            this.http = http;
            return this;
        }

        /** Returns the client. It connects with the first call. */
        public Codeq connect() {
            var urls = endpoints.stream().map(String::strip).filter(text -> !text.isEmpty()).map(Builder::url).toList();
            if (urls.isEmpty()) {
                throw CodeqException.invalid("the client has no endpoint; pass at least one server URL");
            } else if (http != null && tls != null) {
                throw CodeqException.invalid("the options http and tls exclude each other");
            }
            var transport = http != null ? new HttpTransport(http) : new Sharing(new ApacheTransport(new Connections(tlsFor(urls))));
            return new Codeq(client(transport, Cluster.shared(urls)), options(), null, ConcurrentHashMap.newKeySet());
        }

        private SSLContext tlsFor(List<String> urls) {
            boolean isNeeded = urls.stream().anyMatch(url -> url.toLowerCase(Locale.ROOT).startsWith("https:"));
            try {
                return tls == null && isNeeded ? SSLContext.getDefault() : tls;
            } catch (NoSuchAlgorithmException failure) {
                throw new UncheckedIOException("cannot load the TLS settings of the JVM", new IOException(failure));
            }
        }

        /** Returns a client for tests, which needs no server; see {@link Codeq#inMemory()}. */
        public TestCodeq inMemory() {
            var server = new MemoryServer();
            return new TestCodeq(server, client(server, new Cluster(List.of("memory"))), options());
        }

        private Options options() {
            return new Options(json, List.copyOf(middleware), trace);
        }

        private Client client(Transport transport, Cluster cluster) {
            credentials.check();
            if (retryFor == null || retryFor.isNegative()) {
                throw CodeqException.invalid("invalid time for retries " + retryFor + ": expected 0 or more");
            } else if (json == null) {
                throw CodeqException.invalid("the JSON converter is null");
            }
            return new Client(transport, cluster, credentials, retryFor);
        }

        private static String url(String text) {
            var url = (text.contains("://") ? text : "http://" + text).replaceAll("/+$", "");
            try {
                var parsed = URI.create(url);
                if (parsed.getHost() != null && List.of("http", "https").contains(parsed.getScheme().toLowerCase(Locale.ROOT))) {
                    return url;
                }
            } catch (IllegalArgumentException invalid) {
                // The error below describes the problem.
            }
            throw CodeqException.invalid("invalid endpoint \"" + text + "\": expected a URL such as " + DEFAULT_ENDPOINT);
        }
    }

    /**
     * Returns a view of this client whose calls end after a time limit, for example within a web request:
     * {@code codeq.within(Duration.ofSeconds(2)).create(…)}.
     */
    public Codeq within(Duration limit) {
        if (limit == null || limit.isNegative() || limit.isZero()) {
            throw CodeqException.invalid("invalid time limit " + limit + ": expected more than 0");
        }
        return new Codeq(client, options, limit, workers);
    }

    /**
     * Returns a view of this client whose calls belong to a trace, or to none:
     * {@code codeq.inTrace(job.task().trace())}.
     */
    public Codeq inTrace(TraceContext trace) {
        return new Codeq(client, new Options(options.json(), options.middleware(), () -> trace), limit, workers);
    }

    /** Creates a task in a queue. The payload is any value that the client's {@link Json} converter can write. */
    public Task create(String queue, Object payload) {
        return create(NewTask.of(queue, payload));
    }

    /** Creates a task with options. */
    public Task create(NewTask task) {
        var creations = new Creations(this, client, deadline());
        var created = throughMiddleware(tasks -> tasks.stream().map(creations::create).toList()).apply(List.of(task));
        if (created.size() != 1) {
            throw CodeqException.invalid("a middleware has made " + created.size() + " tasks of one");
        }
        return created.get(0);
    }

    /**
     * Creates tasks, up to 100 per request, and returns them in the same order. {@link Builder#retryFor} applies to
     * each request. If no server accepts one in that time, the remaining tasks are not sent.
     *
     * @throws BatchException if some tasks were not created. It contains the created tasks.
     */
    public List<Task> createMany(List<NewTask> tasks) {
        return throughMiddleware(new Creations(this, client, deadline())::create).apply(tasks);
    }

    private Function<List<NewTask>, List<Task>> throughMiddleware(Function<List<NewTask>, List<Task>> inner) {
        var outer = inner;
        for (int place = options.middleware().size() - 1; place >= 0; place--) {
            var middleware = options.middleware().get(place);
            var next = outer;
            outer = tasks -> middleware.create(tasks, next);
        }
        return outer;
    }

    /**
     * Returns the task with an id.
     *
     * @throws CodeqException with the code {@link CodeqException#TASK_NOT_FOUND} if it does not exist
     */
    public Task task(String id) {
        return sendForTask(Call.get(Call.task(id, "")));
    }

    /** Lists tasks with their payloads and results. */
    public ListPage<Task> list(TaskFilter filter) {
        return listTasks(Call.TASKS, filter);
    }

    /** Prepares an operation that cancels tasks. The filter needs a condition. */
    public BulkOperation.Plan cancelAll(TaskFilter filter) {
        return new BulkOperation.Plan(this, Call.TASKS + "/cancel", filter, null);
    }

    /**
     * Prepares an operation that retries dead and failed tasks. {@link TaskFilter#states} can also select cancelled
     * tasks, and delayed ones, which then run now.
     */
    public BulkOperation.Plan retryAll(TaskFilter filter) {
        return new BulkOperation.Plan(this, Call.TASKS + "/retry", filter, null);
    }

    /** Returns the operation with an id. */
    public BulkOperation operation(String id) {
        return BulkOperation.read(this, id);
    }

    /** Returns the calls for schedules. */
    public Schedules schedules() {
        return new Schedules(this, client);
    }

    /** Returns the calls for batches. */
    public Batches batches() {
        return new Batches(this);
    }

    /** Returns the calls for queues and their policies. */
    public Queues queues() {
        return new Queues(this);
    }

    /** Returns the calls for the quotas of tenants. */
    public Quotas quotas() {
        return new Quotas(this);
    }

    /** Returns the calls for dead letters. */
    public DeadLetters deadLetters() {
        return new DeadLetters(this);
    }

    /** Returns the calls for results that their webhooks have not accepted. */
    public Deliveries deliveries() {
        return new Deliveries(this);
    }

    /** Prepares a stream of events. */
    public EventStream events() {
        return new EventStream(client);
    }

    /**
     * Calls any route of the server, for example {@code codeq.request("GET", "/cluster/health", null, Json.Raw.class)}.
     * After a lost answer, the client repeats only GET requests.
     *
     * @param body any value that the client's {@link Json} converter can write, or null
     * @return the answer, or null if there is none
     */
    public <T> T request(String method, String path, Object body, Class<T> type) {
        var call = new Call(method, path, body == null ? null : written(body));
        call.isRepeatable = method.equals("GET");
        var answer = send(call, Json.Raw.class);
        try {
            return answer == null ? null : read(answer, type);
        } catch (Exception failure) {
            var message = "the answer does not match " + type.getSimpleName() + ": " + failure.getMessage();
            throw new CodeqException(CodeqException.INVALID_ARGUMENT, message, call.isRepeatable, failure);
        }
    }

    Json.Raw written(Object body) {
        try {
            return write(body);
        } catch (Exception failure) {
            var message = "cannot write the request as JSON: " + failure.getMessage();
            throw new CodeqException(CodeqException.INVALID_ARGUMENT, message, true, failure);
        }
    }

    /** Returns a builder for a worker. */
    public Worker.Builder worker() {
        return new Worker.Builder(this, client);
    }

    /**
     * Stops all workers of this client, as {@link Worker#close} does, and closes its connections. Running and later
     * calls still work; each closes its connection when it ends.
     */
    @Override
    public void close() {
        var stopping = workers.stream().map(worker -> new Thread(worker::close, "codeq-close")).toList();
        stopping.forEach(Thread::start);
        boolean isInterrupted = false;
        for (var thread : stopping) {
            while (thread.isAlive()) {
                try {
                    thread.join();
                } catch (InterruptedException interruption) {
                    isInterrupted = true;
                }
            }
        }
        client.close();
        if (isInterrupted) {
            Thread.currentThread().interrupt();
        }
    }

    /** Writes a payload or a result. */
    Json.Raw write(Object value) throws Exception {
        return value instanceof Json.Raw raw ? raw : new Json.Raw(value == null ? "null" : options.json().write(value).strip());
    }

    /** Parses a payload or a result. */
    @SuppressWarnings("unchecked") // The callers pass the type of T.
    <T> T read(Json.Raw text, Type type) throws Exception {
        return (T) (type == Json.Raw.class ? text : options.json().readGeneric(text.text(), type));
    }

    /** Sends a call within the time limit and the trace of this client, and returns the answer. */
    <T> T send(Call call, Class<T> type) {
        return client.send(traced(call), type, deadline()).value();
    }

    Task sendForTask(Call call) {
        return new Task(this, send(call, Wire.TaskData.class));
    }

    Call traced(Call call) {
        var trace = options.trace().get();
        return trace == null ? call : call.header("traceparent", trace.parent()).header("tracestate", trace.state());
    }

    ListPage<Task> listTasks(String path, TaskFilter filter) {
        var query = filter.parameters();
        query.put("include", List.of("payload,result"));
        return ListPage.read(this, path, query, Call.CURRENT, Wire.Tasks.class,
                page -> page.tasks().stream().map(data -> new Task(this, data)).toList());
    }

    Set<Worker> workers() {
        return workers;
    }

    Task cancel(String id, String reason, boolean isForced) {
        var call = Call.post(Call.task(id, "/cancel"), Wire.object("reason", reason, "force", isForced ? true : null));
        return sendForTask(call);
    }

    /** Reports the progress of a claimed task, and returns whether a client has cancelled it. Its lease keeps its length. */
    boolean progress(Task task, int percent, String text) {
        var body = Wire.object(
                "leaseToken", task.data.leaseToken(), "extendSeconds", task.data.leaseMs() / 1000.0, "progress", percent,
                "progressText", text);
        var answer = client.send(Call.post(Call.task(task.id(), "/heartbeat"), body), Wire.Item.class, deadline()).value();
        return answer != null && answer.cancelRequested();
    }

    /** Waits until a task has ended. {@code timeout} may be null. */
    Task await(String id, Duration timeout) {
        var longest = timeout != null ? timeout : limit;
        long end = System.nanoTime() + (longest == null ? Client.FOREVER : Math.max(Client.nanos(longest), 0));
        while (true) {
            long wait = Math.max(Math.min(LONGEST_WAIT.toNanos(), end - System.nanoTime()), 0);
            var call = Call.get(Call.task(id, "/result") + String.format(Locale.ROOT, "?waitSeconds=%.3f", wait / 1e9));
            call.wait = wait;
            try {
                // The server answers when the time is over, so its answer needs a little longer.
                var ended = client.send(call, Wire.Ended.class, end + ANSWER_TIME).value();
                return ended.result() == null ? new Task(this, ended.task()) : new Task(this, ended);
            } catch (CodeqException failure) {
                boolean isCrowded = failure.code().equals("too_many_waiters")
                        && Client.sleep(Math.min(ANSWER_TIME, end - System.nanoTime()));
                if (!isCrowded && !failure.code().equals("result_not_found")) {
                    throw failure;
                }
            }
            if (end - System.nanoTime() <= 0) {
                var text = "task " + id + " has not ended within " + longest.toMillis() + " ms";
                throw new CodeqException(CodeqException.TIMEOUT, text, true, null);
            }
        }
    }

    /** Returns the time in nanoseconds for which this client repeats a call. */
    long retryFor() {
        return limit == null ? client.retryFor : Math.min(client.retryFor, Client.nanos(limit));
    }

    private long deadline() {
        return System.nanoTime() + (limit == null ? Client.FOREVER : Client.nanos(limit));
    }
}
