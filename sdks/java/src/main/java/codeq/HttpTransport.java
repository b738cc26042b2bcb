package codeq;

import java.io.IOException;
import java.net.ConnectException;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpConnectTimeoutException;
import java.net.http.HttpRequest;
import java.net.http.HttpRequest.BodyPublishers;
import java.net.http.HttpResponse.BodySubscribers;
import java.net.http.HttpTimeoutException;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.function.Consumer;
import javax.net.ssl.SSLHandshakeException;

/** Sends requests with an HTTP client of the program, which owns its connections. */
record HttpTransport(HttpClient http) implements Transport {
    @Override
    public Response send(Request request) throws IOException, InterruptedException {
        long end = System.nanoTime() + request.timeoutNanos();
        try {
            // With few processors, `sendAsync` starts a thread for each answer.
            var response = http.send(build(request), head -> {
                boolean isBinary = request.isBinary() && head.statusCode() < 300;
                var body = BodySubscribers.ofString(isBinary ? StandardCharsets.ISO_8859_1 : StandardCharsets.UTF_8);
                // The time limit of the request ends with the head of the answer.
                body.getBody().toCompletableFuture().orTimeout(end - System.nanoTime(), TimeUnit.NANOSECONDS);
                return body;
            });
            boolean isReplayed = response.headers().firstValue("Idempotency-Replayed").filter("true"::equals).isPresent();
            return new Response(response.statusCode(), response.body(), isReplayed);
        } catch (IOException failure) {
            throw explained(failure);
        }
    }

    @Override
    public Response stream(Request request, Consumer<String> receive) throws IOException, InterruptedException {
        var lines = new LineQueue();
        var answer = http.sendAsync(build(request), head -> head.statusCode() < 300
                ? BodySubscribers.fromLineSubscriber(lines, ended -> "", StandardCharsets.UTF_8, null)
                : BodySubscribers.ofString(StandardCharsets.UTF_8));
        answer.whenComplete((response, failure) -> lines.onComplete());
        try {
            for (var line = lines.next(request.timeoutNanos()); line != null; line = lines.next(request.timeoutNanos())) {
                receive.accept(line);
            }
            var response = answer.get(request.timeoutNanos(), TimeUnit.NANOSECONDS);
            return new Response(response.statusCode(), response.body(), false);
        } catch (ExecutionException failure) {
            throw explained(failure.getCause());
        } catch (TimeoutException silence) {
            throw explained(silence);
        } finally {
            lines.cancel();
            answer.cancel(true);
        }
    }

    private static HttpRequest build(Request request) {
        var builder = HttpRequest.newBuilder(URI.create(request.endpoint() + request.path()))
                .version(HttpClient.Version.HTTP_1_1)
                .timeout(Duration.ofNanos(Math.max(request.timeoutNanos(), 1)));
        builder.method(request.method(), request.body() == null ? BodyPublishers.noBody() : BodyPublishers.ofString(request.body()));
        request.allHeaders().forEach(builder::header);
        return builder.build();
    }

    private static IOException explained(Throwable failure) {
        // The JDK often gives no message.
        var text = failure.getMessage() == null ? failure.getClass().getSimpleName() : failure.getMessage();
        for (var cause = failure; cause != null; cause = cause.getCause()) {
            if (cause instanceof ConnectException || cause instanceof HttpConnectTimeoutException
                    || cause instanceof SSLHandshakeException) {
                return new NotSentException("cannot connect: " + text, failure);
            }
        }
        boolean isLate = failure instanceof HttpTimeoutException || failure instanceof TimeoutException
                || failure.getCause() instanceof TimeoutException;
        return new IOException(isLate ? LATE : text, failure);
    }
}
