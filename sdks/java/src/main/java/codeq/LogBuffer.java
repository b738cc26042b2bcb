package codeq;

import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;

/** The beginning and the end of a log, and the number of its bytes. It is not safe for concurrent use. */
final class LogBuffer {
    /** The server keeps this much of the beginning and the end of an attempt's log. Together they fit into one request. */
    static final int HEAD_BYTES = 4 << 10;
    static final int TAIL_BYTES = 12 << 10;

    /** Ends with a whole character. */
    private final StringBuilder head = new StringBuilder();
    private int headBytes;
    /** A ring with the last bytes after the head. Null while the head has all. */
    private byte[] tail;
    private long total;

    /** A text between two offsets, which count the bytes of UTF-8 that the attempt has logged. */
    record Part(String text, long offset, long end) {}

    void add(String text) {
        // The conversion replaces half surrogate pairs, which JSON does not have.
        var bytes = text.getBytes(StandardCharsets.UTF_8);
        int taken = 0;
        if (tail == null) {
            taken = Utf8.letterAt(bytes, HEAD_BYTES - headBytes);
            head.append(new String(bytes, 0, taken, StandardCharsets.UTF_8));
            headBytes += taken;
            tail = taken < bytes.length ? new byte[TAIL_BYTES] : null;
        }
        for (int place = Math.max(taken, bytes.length - TAIL_BYTES); place < bytes.length; place++) {
            tail[inRing(total + place)] = bytes[place];
        }
        total += bytes.length;
    }

    /** Returns what the buffer has from an offset on: two parts if bytes are missing between them. */
    List<Part> partsFrom(long offset) {
        long from = Math.max(Math.max(offset, headBytes), total - TAIL_BYTES);
        while (from < total && Utf8.isWithinLetter(tail[inRing(from)])) {
            from++;
        }
        var parts = new ArrayList<Part>();
        if (offset < headBytes) {
            var bytes = Arrays.copyOfRange(head.toString().getBytes(StandardCharsets.UTF_8), (int) offset, headBytes);
            var text = new String(bytes, StandardCharsets.UTF_8);
            if (from == headBytes) {
                return List.of(new Part(text + tailFrom(from), offset, total));
            }
            parts.add(new Part(text, offset, headBytes));
        }
        if (from < total) {
            parts.add(new Part(tailFrom(from), from, total));
        }
        return parts;
    }

    private String tailFrom(long offset) {
        var bytes = new byte[(int) (total - offset)];
        for (int place = 0; place < bytes.length; place++) {
            bytes[place] = tail[inRing(offset + place)];
        }
        return new String(bytes, StandardCharsets.UTF_8);
    }

    private static int inRing(long offset) {
        return (int) (offset % TAIL_BYTES);
    }
}
