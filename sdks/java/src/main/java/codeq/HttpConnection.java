package codeq;

import java.io.ByteArrayOutputStream;
import java.io.Closeable;
import java.io.EOFException;
import java.io.IOException;
import java.io.InputStream;
import java.net.InetSocketAddress;
import java.net.ProtocolException;
import java.net.SocketTimeoutException;
import java.net.StandardSocketOptions;
import java.nio.ByteBuffer;
import java.nio.channels.SocketChannel;
import java.nio.charset.StandardCharsets;
import java.util.HashMap;
import java.util.Locale;
import java.util.Map;
import java.util.concurrent.TimeUnit;

/** A connection for one HTTP/1.1 request at a time. An interruption of the waiting thread closes it. */
final class HttpConnection implements Closeable {
    /** The most bytes of an answer, with its head. */
    private static final int ANSWER_BYTES = 512 << 20;
    private static final int LINE_BYTES = 64 << 10;

    private final SocketChannel channel;
    private final InputStream socket;
    private final byte[] buffer = new byte[16 << 10];
    /** The unread part of the buffer. */
    private int from;
    private int to;
    /** The time at which the current request ends, and the number of bytes that its answer may still have. */
    private long end;
    private int allowance;
    private boolean isReusable;

    private HttpConnection(SocketChannel channel) throws IOException {
        this.channel = channel;
        socket = channel.socket().getInputStream();
    }

    static HttpConnection open(InetSocketAddress address, long timeoutNanos) throws IOException {
        var channel = SocketChannel.open();
        try {
            channel.setOption(StandardSocketOptions.TCP_NODELAY, true);
            channel.socket().connect(address, millis(timeoutNanos));
            return new HttpConnection(channel);
        } catch (IOException | RuntimeException failure) {
            channel.close();
            throw failure;
        }
    }

    /** Sends a request and reads its answer until the time {@code end}. */
    Transport.Response exchange(ByteBuffer request, long end) throws IOException {
        this.end = end;
        allowance = ANSWER_BYTES;
        isReusable = false;
        while (request.hasRemaining()) {
            channel.write(request);
        }
        String first;
        int status;
        Map<String, String> headers;
        do {
            first = line();
            if (!first.startsWith("HTTP/1.") || first.length() < "HTTP/1.1 200".length()) {
                throw new ProtocolException("the answer is not HTTP");
            }
            status = number(first.substring("HTTP/1.1 ".length(), "HTTP/1.1 200".length()), 10);
            headers = headers();
        } while (status < 200);
        boolean isKeptOpen = first.startsWith("HTTP/1.1") && !headers.getOrDefault("connection", "").contains("close");
        var body = new ByteArrayOutputStream();
        boolean isDelimited = status == 204 || status == 304 || readBody(headers, body);
        isReusable = isKeptOpen && isDelimited && from == to;
        return new Transport.Response(status, body.toString(StandardCharsets.UTF_8), "true".equals(headers.get("idempotency-replayed")));
    }

    /** Returns whether the last answer allows a further request. */
    boolean isReusable() {
        return isReusable;
    }

    /** Returns whether the connection is open and has nothing to read. It does not wait. */
    boolean isQuiet() {
        try {
            channel.configureBlocking(false);
            int found = channel.read(ByteBuffer.allocate(1));
            channel.configureBlocking(true);
            return found == 0;
        } catch (IOException broken) {
            return false;
        }
    }

    @Override
    public void close() {
        try {
            channel.close();
        } catch (IOException failure) {
            // No request depends on the connection any more.
        }
    }

    /** Reads the lines up to an empty one. Names and values are in lower case. */
    private Map<String, String> headers() throws IOException {
        var headers = new HashMap<String, String>();
        for (var line = line(); !line.isEmpty(); line = line()) {
            var lower = line.toLowerCase(Locale.ROOT);
            int colon = lower.indexOf(':');
            if (colon < 0) {
                throw new ProtocolException("the answer has an invalid header");
            }
            headers.put(lower.substring(0, colon), lower.substring(colon + 1).strip());
        }
        return headers;
    }

    /** Returns false if the end of the connection was the end of the body. */
    private boolean readBody(Map<String, String> headers, ByteArrayOutputStream body) throws IOException {
        if (headers.getOrDefault("transfer-encoding", "").endsWith("chunked")) {
            for (int length = chunkLength(); length > 0; length = chunkLength()) {
                copy(length, body);
                line();
            }
            headers();
        } else if (headers.containsKey("content-length")) {
            copy(number(headers.get("content-length"), 10), body);
        } else {
            while (hasMore()) {
                copy(to - from, body);
            }
            return false;
        }
        return true;
    }

    private int chunkLength() throws IOException {
        return number(line().split(";", -1)[0].strip(), 16);
    }

    private void copy(int length, ByteArrayOutputStream body) throws IOException {
        for (int left = length; left > 0; ) {
            expectMore();
            int part = Math.min(left, to - from);
            body.write(buffer, from, part);
            from += part;
            left -= part;
        }
    }

    private String line() throws IOException {
        var line = "";
        while (line.length() <= LINE_BYTES) {
            expectMore();
            int start = from;
            while (from < to && buffer[from] != '\n') {
                from++;
            }
            line = line.concat(new String(buffer, start, from - start, StandardCharsets.ISO_8859_1));
            if (from < to) {
                from++;
                return line.stripTrailing();
            }
        }
        throw new ProtocolException("the answer has a line of more than " + LINE_BYTES + " bytes");
    }

    private void expectMore() throws IOException {
        if (!hasMore()) {
            throw new EOFException("the connection ended before the answer");
        }
    }

    /** Waits for unread bytes. Returns false at the end of the connection. */
    private boolean hasMore() throws IOException {
        if (from == to) {
            long left = end - System.nanoTime();
            if (left <= 0) {
                throw new SocketTimeoutException();
            }
            channel.socket().setSoTimeout(millis(left));
            from = 0;
            to = Math.max(socket.read(buffer), 0);
            allowance -= to;
            if (allowance < 0) {
                throw new ProtocolException("the answer has more than " + ANSWER_BYTES + " bytes");
            }
        }
        return from < to;
    }

    private static int number(String text, int radix) throws ProtocolException {
        try {
            int number = Integer.parseInt(text, radix);
            if (number >= 0) {
                return number;
            }
        } catch (NumberFormatException invalid) {
            // The same as a negative number.
        }
        throw new ProtocolException("the answer has an invalid status or length");
    }

    /** Rounds up, because 0 means no limit for a socket. */
    private static int millis(long nanos) {
        return (int) Math.min(TimeUnit.NANOSECONDS.toMillis(Math.max(nanos, 0)) + 1, Integer.MAX_VALUE);
    }
}
