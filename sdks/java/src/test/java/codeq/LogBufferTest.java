package codeq;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.ByteArrayOutputStream;
import java.nio.charset.StandardCharsets;
import java.util.Arrays;
import java.util.List;
import java.util.Random;
import org.junit.jupiter.api.Test;

/** Compares the parts of a buffer with the whole log, for random lines and times of sending. */
class LogBufferTest {
    @Test
    void omitsOnlyTheMiddleAndCutsNoLetter() {
        for (int seed = 0; seed < 200; seed++) {
            var random = new Random(seed);
            var buffer = new LogBuffer();
            var whole = new ByteArrayOutputStream();
            long sent = 0;
            for (int count = 0; count < 12; count++) {
                var line = List.of("a", "é", "€", "😀").get(random.nextInt(4)).repeat(random.nextInt(1 << random.nextInt(14))) + "\n";
                buffer.add(line);
                whole.writeBytes(line.getBytes(StandardCharsets.UTF_8));
                if (random.nextInt(3) == 0) {
                    sent = check(buffer.partsFrom(sent), sent, whole.toByteArray(), "seed " + seed);
                }
            }
        }
    }

    /** Returns the offset after the parts. */
    private static long check(List<LogBuffer.Part> parts, long from, byte[] whole, String seed) {
        long sent = from;
        for (var part : parts) {
            var bytes = part.text().getBytes(StandardCharsets.UTF_8);
            assertArrayEquals(Arrays.copyOfRange(whole, (int) part.offset(), (int) part.end()), bytes, seed);
            assertTrue(bytes.length <= LogBuffer.HEAD_BYTES + LogBuffer.TAIL_BYTES, seed);
            boolean isInMiddle = sent > LogBuffer.HEAD_BYTES - 4 && bytes.length > LogBuffer.TAIL_BYTES - 4;
            assertTrue(part.offset() == sent || part.offset() > sent && isInMiddle, seed);
            sent = part.end();
        }
        assertEquals(whole.length, sent, seed);
        return sent;
    }
}
