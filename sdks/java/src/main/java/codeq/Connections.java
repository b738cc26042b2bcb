package codeq;

import java.io.IOException;
import java.net.Socket;
import java.nio.channels.SocketChannel;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import javax.net.ssl.SSLContext;
import org.apache.hc.client5.http.ConnectTimeoutException;
import org.apache.hc.client5.http.DnsResolver;
import org.apache.hc.client5.http.SystemDefaultDnsResolver;
import org.apache.hc.client5.http.config.TlsConfig;
import org.apache.hc.client5.http.impl.ConnectionShutdownException;
import org.apache.hc.client5.http.impl.io.DefaultHttpClientConnectionOperator;
import org.apache.hc.client5.http.impl.io.ManagedHttpClientConnectionFactory;
import org.apache.hc.client5.http.impl.io.PoolingHttpClientConnectionManager;
import org.apache.hc.client5.http.io.ConnectionEndpoint;
import org.apache.hc.client5.http.ssl.DefaultClientTlsStrategy;
import org.apache.hc.client5.http.ssl.HostnameVerificationPolicy;
import org.apache.hc.core5.http.config.Http1Config;
import org.apache.hc.core5.http.protocol.HttpContext;
import org.apache.hc.core5.io.CloseMode;
import org.apache.hc.core5.pool.PoolConcurrencyPolicy;
import org.apache.hc.core5.pool.PoolReusePolicy;
import org.apache.hc.core5.util.TimeValue;
import org.apache.hc.core5.util.Timeout;

/** The connection pool of an {@link ApacheTransport}. */
final class Connections extends PoolingHttpClientConnectionManager {
    /** The attribute of a request's context that shows that its connection is new. */
    static final String NEW = "codeq.new";
    /** The time for each address of a name: in the first round, and in the second one for distant servers. */
    private static final Timeout SHORT_CONNECT = Timeout.ofMilliseconds(500);
    private static final Timeout LONG_CONNECT = Timeout.ofMilliseconds(2500);
    private static final Timeout HANDSHAKE = Timeout.ofSeconds(3);
    private static final long IDLE_SECONDS = 30;
    private static final Http1Config LIMITS =
            Http1Config.custom().setMaxLineLength(64 << 10).setMaxHeaderCount(1000).build();
    /** The last socket that {@link #connect} has opened on this thread. The factory of sockets gets no context. */
    private static final ThreadLocal<Socket> CONNECTING = new ThreadLocal<>();

    /** Closes the idle connections when it completes, so a client that is never closed leaves none behind. */
    private CompletableFuture<Void> sweep = CompletableFuture.completedFuture(null);
    private boolean isKeeping = true;

    /** {@code tls} may be null if no endpoint uses TLS. */
    Connections(SSLContext tls) {
        this(tls, SystemDefaultDnsResolver.INSTANCE);
    }

    Connections(SSLContext tls, DnsResolver names) {
        super(operator(tls, names), PoolConcurrencyPolicy.STRICT, PoolReusePolicy.LIFO, null, null,
                ManagedHttpClientConnectionFactory.builder().http1Config(LIMITS).build());
        // The extension of a lease must not wait for the connection of another call.
        setMaxTotal(Integer.MAX_VALUE);
        setDefaultMaxPerRoute(Integer.MAX_VALUE);
        setDefaultTlsConfig(TlsConfig.custom().setHandshakeTimeout(HANDSHAKE).build());
    }

    private static DefaultHttpClientConnectionOperator operator(SSLContext tls, DnsResolver names) {
        var secure = tls == null ? null : new DefaultClientTlsStrategy(tls, HostnameVerificationPolicy.BUILTIN, null);
        return new DefaultHttpClientConnectionOperator(
                socks -> openSocket(), null, names, scheme -> scheme.equals("https") ? secure : null);
    }

    private static Socket openSocket() throws IOException {
        // Only the socket of a channel reacts to the interruption of its thread.
        var socket = SocketChannel.open().socket();
        CONNECTING.set(socket);
        return socket;
    }

    @Override
    public void connect(ConnectionEndpoint endpoint, TimeValue timeout, HttpContext context) throws IOException {
        context.setAttribute(NEW, true);
        try {
            super.connect(endpoint, SHORT_CONNECT, context);
        } catch (ConnectTimeoutException slow) {
            endpoint.close(CloseMode.IMMEDIATE);
            super.connect(endpoint, LONG_CONNECT, context);
        } finally {
            var socket = CONNECTING.get();
            CONNECTING.remove();
            // The library connects even if the request was cancelled meanwhile, and never closes that socket.
            if (socket != null && !isConnected(endpoint)) {
                socket.close();
            }
        }
    }

    private static boolean isConnected(ConnectionEndpoint endpoint) {
        try {
            return endpoint.isConnected();
        } catch (ConnectionShutdownException released) {
            return false;
        }
    }

    void closeIdle() {
        closeIdle(TimeValue.ZERO_MILLISECONDS);
    }

    /** Limits the time for which the connection of a finished request stays open. */
    synchronized void afterRequest() {
        if (!isKeeping) {
            closeIdle();
        } else if (sweep.isDone()) {
            sweep = new CompletableFuture<Void>().completeOnTimeout(null, IDLE_SECONDS, TimeUnit.SECONDS);
            sweep.thenRun(this::closeIdle);
        }
    }

    /** Closes the idle connections now, and each other one after its request. */
    synchronized void keepNone() {
        isKeeping = false;
        sweep.complete(null);
    }
}
