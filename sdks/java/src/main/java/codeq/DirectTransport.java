package codeq;

import java.io.IOException;
import java.net.InetSocketAddress;
import java.net.Proxy;
import java.net.ProxySelector;
import java.net.SocketTimeoutException;
import java.net.URI;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.util.ArrayDeque;
import java.util.Deque;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.function.Consumer;
import java.util.regex.Pattern;

/**
 * Sends small POST requests on the thread of the caller. The client of the JDK passes each answer through a thread of
 * its own, and needs several times the processor time. It carries all other requests, and those with TLS or a proxy.
 */
final class DirectTransport implements Transport {
    /** The largest body of a direct request. It fits into the buffer of a socket, so that writing never waits. */
    static final int BODY_BYTES = 8 << 10;
    /** The most connections that stay open for each server, and the longest time for that. */
    private static final int IDLE_CONNECTIONS = 256;
    private static final long IDLE_SECONDS = 30;
    /** A path that needs no further check or encoding. */
    private static final Pattern PLAIN_PATH = Pattern.compile("/[\\w/?&=%.:-]*");

    private final Transport standard;
    /** The endpoints that can be reached directly. */
    private final Map<String, Server> servers = new HashMap<>();

    DirectTransport(Transport standard, List<String> endpoints) {
        this.standard = standard;
        var proxies = ProxySelector.getDefault();
        for (var endpoint : endpoints) {
            var url = URI.create(URI.create(endpoint).toASCIIString());
            if ("http".equals(url.getScheme()) && (proxies == null || proxies.select(url).equals(List.of(Proxy.NO_PROXY)))) {
                servers.put(endpoint, new Server(url));
            }
        }
    }

    @Override
    public Response send(Request request) throws IOException, InterruptedException {
        var server = servers.get(request.endpoint());
        boolean isSmallPost = request.method().equals("POST") && request.body() != null && request.body().length() <= BODY_BYTES;
        if (server == null || !isSmallPost || !PLAIN_PATH.matcher(request.path()).matches()) {
            return standard.send(request);
        }
        var body = request.body().getBytes(StandardCharsets.UTF_8);
        return body.length > BODY_BYTES ? standard.send(request) : server.send(request, body);
    }

    @Override
    public Response stream(Request request, Consumer<String> receive) throws IOException, InterruptedException {
        return standard.stream(request, receive);
    }

    /** A server with its unused connections. */
    private static final class Server {
        private final URI url;
        /** The latest one is the first. */
        private final Deque<HttpConnection> idle = new ArrayDeque<>();
        /** Whether a timer for {@link #closeIdle} runs. */
        private boolean isWatched;

        Server(URI url) {
            this.url = url;
        }

        Response send(Request request, byte[] body) throws IOException, InterruptedException {
            long end = System.nanoTime() + request.timeoutNanos();
            var head = head(request, body.length).getBytes(StandardCharsets.ISO_8859_1);
            HttpConnection connection = null;
            try {
                connection = connection(request.timeoutNanos());
                return connection.exchange(ByteBuffer.allocate(head.length + body.length).put(head).put(body).flip(), end);
            } catch (IOException failure) {
                if (Thread.interrupted()) {
                    throw new InterruptedException();
                } else if (connection == null) {
                    throw new NotSentException("cannot connect: " + failure, failure);
                }
                throw failure instanceof SocketTimeoutException ? new IOException(HttpTransport.LATE, failure) : failure;
            } finally {
                if (connection != null && !(connection.isReusable() && keep(connection))) {
                    connection.close();
                }
            }
        }

        private String head(Request request, int length) {
            var head = new StringBuilder(512).append("POST ").append(url.getRawPath()).append(request.path());
            head.append(" HTTP/1.1\r\nHost: ").append(url.getHost()).append(url.getPort() < 0 ? "" : ":" + url.getPort());
            head.append("\r\nContent-Length: ").append(length).append("\r\n");
            // Call and Credentials have refused values with control characters.
            request.allHeaders().forEach((name, value) -> head.append(name).append(": ").append(value).append("\r\n"));
            return head.append("\r\n").toString();
        }

        /** Returns a connection that the server has not closed. On a closed one, the outcome would be unknown. */
        private HttpConnection connection(long timeoutNanos) throws IOException {
            for (var connection = take(); connection != null; connection = take()) {
                if (connection.isQuiet()) {
                    return connection;
                }
                connection.close();
            }
            var address = new InetSocketAddress(url.getHost(), url.getPort() < 0 ? 80 : url.getPort());
            return HttpConnection.open(address, Math.min(timeoutNanos, HttpTransport.CONNECT_TIME.toNanos()));
        }

        private synchronized HttpConnection take() {
            return idle.poll();
        }

        /** Stores a connection for later requests. Returns false if there are too many. */
        private synchronized boolean keep(HttpConnection connection) {
            if (!isWatched) {
                CompletableFuture.delayedExecutor(IDLE_SECONDS, TimeUnit.SECONDS, Runnable::run).execute(this::closeIdle);
                isWatched = true;
            }
            return idle.size() < IDLE_CONNECTIONS && idle.offerFirst(connection);
        }

        private synchronized void closeIdle() {
            idle.forEach(HttpConnection::close);
            idle.clear();
            isWatched = false;
        }
    }
}
