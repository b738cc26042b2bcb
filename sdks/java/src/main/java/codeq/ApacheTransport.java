package codeq;

import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStream;
import java.io.InputStreamReader;
import java.net.ProxySelector;
import java.net.SocketTimeoutException;
import java.net.URI;
import java.nio.ByteBuffer;
import java.nio.channels.SocketChannel;
import java.nio.charset.StandardCharsets;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.function.Consumer;
import javax.net.ssl.SSLHandshakeException;
import org.apache.hc.client5.http.classic.HttpClient;
import org.apache.hc.client5.http.classic.methods.HttpUriRequestBase;
import org.apache.hc.client5.http.config.RequestConfig;
import org.apache.hc.client5.http.impl.classic.HttpClients;
import org.apache.hc.client5.http.impl.routing.SystemDefaultRoutePlanner;
import org.apache.hc.client5.http.io.ManagedHttpClientConnection;
import org.apache.hc.client5.http.protocol.HttpClientContext;
import org.apache.hc.core5.http.ClassicHttpRequest;
import org.apache.hc.core5.http.ClassicHttpResponse;
import org.apache.hc.core5.http.HttpException;
import org.apache.hc.core5.http.impl.io.HttpRequestExecutor;
import org.apache.hc.core5.http.io.HttpClientConnection;
import org.apache.hc.core5.http.io.HttpResponseInformationCallback;
import org.apache.hc.core5.http.io.entity.ByteArrayEntity;
import org.apache.hc.core5.http.protocol.HttpContext;
import org.apache.hc.core5.net.URIAuthority;

/**
 * Sends requests with Apache HttpClient, on the thread of the caller. The client of the JDK cannot close only its idle
 * connections, and tries only the first address of a name.
 */
final class ApacheTransport implements Transport {
    private static final int ANSWER_BYTES = 512 << 20;
    /** The attribute of a request's context that shows that the server may have received it. */
    private static final String SENT = "codeq.sent";

    private final Connections connections;
    private final HttpClient http;

    ApacheTransport(Connections connections) {
        this.connections = connections;
        http = HttpClients.custom().setConnectionManager(connections).setRequestExecutor(new Sender())
                .setRoutePlanner(new SystemDefaultRoutePlanner(ProxySelector.getDefault()))
                .disableAutomaticRetries().disableRedirectHandling().disableContentCompression()
                .disableConnectionState()
                .disableAuthCaching().setDefaultAuthSchemeRegistry(name -> null)
                .disableCookieManagement().setDefaultCookieSpecRegistry(name -> null).build();
    }

    @Override
    public Response send(Request request) throws IOException, InterruptedException {
        return stream(request, null);
    }

    @Override
    public Response stream(Request request, Consumer<String> receive) throws IOException, InterruptedException {
        var message = build(request);
        var context = HttpClientContext.create();
        // The timeout of a socket limits neither a write nor an answer that arrives slowly.
        var isLate = new CompletableFuture<Boolean>();
        isLate.thenAccept(late -> {
            if (late) {
                message.cancel();
            }
        });
        isLate.completeOnTimeout(true, request.timeoutNanos(), TimeUnit.NANOSECONDS);
        try {
            var answer = open(message, context);
            if (receive == null || answer.getCode() >= 300) {
                return read(answer, request.isBinary());
            } else if (!isLate.complete(false)) {
                throw new SocketTimeoutException();
            }
            var lines = new BufferedReader(new InputStreamReader(content(answer), StandardCharsets.UTF_8));
            for (var line = lines.readLine(); line != null; line = lines.readLine()) {
                receive.accept(line);
            }
            return new Response(answer.getCode(), "", false);
        } catch (IOException | RuntimeException failure) {
            // The timer takes the connection away between any two steps of the library, which then fails in any way.
            // The pool reports an interruption as an illegal state.
            boolean isCancelled = isLate.getNow(false) || failure instanceof IllegalStateException;
            if (failure instanceof RuntimeException unrelated && !isCancelled) {
                throw unrelated;
            } else if (Thread.interrupted()) {
                throw new InterruptedException();
            }
            boolean isTimeout = isLate.getNow(false) || failure instanceof SocketTimeoutException;
            if (isTimeout) {
                closeIdle();
            }
            var text = isTimeout ? LATE : failure.toString();
            // With TLS 1.3, the refusal of a client certificate arrives after the request is written.
            throw context.getAttribute(SENT) == null || failure instanceof SSLHandshakeException
                    ? new NotSentException("cannot connect: " + text, failure) : new IOException(text, failure);
        } finally {
            isLate.complete(false);
            // Closes the connection, unless the end of the answer has returned it to the pool.
            message.cancel();
            connections.afterRequest();
        }
    }

    @Override
    public void closeIdle() {
        connections.closeIdle();
    }

    @Override
    public void close() {
        connections.keepNone();
    }

    private static HttpUriRequestBase build(Request request) {
        var url = URI.create(URI.create(request.endpoint() + request.path()).toASCIIString());
        var message = new HttpUriRequestBase(request.method(), url);
        // The client would refuse a URL with a user name.
        message.setAuthority(new URIAuthority(message.getAuthority().getHostName(), url.getPort()));
        request.allHeaders().forEach(message::addHeader);
        if (request.body() != null) {
            message.setEntity(new ByteArrayEntity(request.body().getBytes(StandardCharsets.UTF_8), null));
        }
        long millis = Math.max(TimeUnit.NANOSECONDS.toMillis(request.timeoutNanos()), 0) + 1;
        message.setConfig(RequestConfig.custom().setResponseTimeout(millis, TimeUnit.MILLISECONDS)
                .setProtocolUpgradeEnabled(false).setAuthenticationEnabled(false).build());
        return message;
    }

    private ClassicHttpResponse open(ClassicHttpRequest message, HttpContext context) throws IOException {
        while (true) {
            try {
                return http.executeOpen(null, message, context);
            } catch (NotSentException closed) {
                // The pool has discarded that connection, and opens a new one after the last.
            }
        }
    }

    private static Response read(ClassicHttpResponse answer, boolean isBinary) throws IOException {
        var body = content(answer).readNBytes(ANSWER_BYTES + 1);
        if (body.length > ANSWER_BYTES) {
            throw new IOException("the answer has more than " + ANSWER_BYTES + " bytes");
        }
        var charset = isBinary && answer.getCode() < 300 ? StandardCharsets.ISO_8859_1 : StandardCharsets.UTF_8;
        var replayed = answer.getFirstHeader("Idempotency-Replayed");
        boolean isReplayed = replayed != null && "true".equals(replayed.getValue());
        return new Response(answer.getCode(), new String(body, charset), isReplayed);
    }

    private static InputStream content(ClassicHttpResponse answer) throws IOException {
        return answer.getEntity() == null ? InputStream.nullInputStream() : answer.getEntity().getContent();
    }

    /** Records that a request is sent. Sends none on a closed connection, where its outcome would be unknown. */
    private static final class Sender extends HttpRequestExecutor {
        @Override
        public ClassicHttpResponse execute(
                ClassicHttpRequest request, HttpClientConnection connection, HttpResponseInformationCallback interim,
                HttpContext context) throws IOException, HttpException {
            var socket = ((ManagedHttpClientConnection) connection).getSocket();
            if (context.getAttribute(Connections.NEW) == null && (socket == null || !isQuiet(socket.getChannel()))) {
                throw new NotSentException("the server has closed the connection", null);
            } else if (!request.getMethod().equals("CONNECT")) {
                context.setAttribute(SENT, true);
            }
            return super.execute(request, connection, interim, context);
        }

        /** The check of the pool would wait 1 ms for each request. Some providers of TLS show no channel. */
        private static boolean isQuiet(SocketChannel channel) {
            if (channel == null) {
                return true;
            }
            try {
                channel.configureBlocking(false);
                int found = channel.read(ByteBuffer.allocate(1));
                channel.configureBlocking(true);
                return found == 0;
            } catch (IOException broken) {
                return false;
            }
        }
    }
}
