package codeq;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;

/** Tests how long lists are split, and how requests are identified. */
class PartsTest {
    @Test
    void limitsPartsByBytesAndSendsThemAsTheyFill() {
        var made = new AtomicInteger();
        var requests = new ArrayList<String>();
        var task = new Json.Raw("\"" + "é".repeat(500_000) + "\"");
        var endless = Stream.generate(() -> task).peek(each -> made.incrementAndGet());
        var failure = assertThrows(CodeqException.class, () -> Parts.send("k", endless, (key, part) -> {
            requests.add(key + " " + part.size() + " " + made);
            if (requests.size() == 2) {
                throw new CodeqException("batch_sealed", "the batch is sealed", true, null);
            }
            return null;
        }));
        assertEquals(List.of("k/0 4 5", "k/1 4 9"), requests);
        assertEquals("the first 4 tasks were added; then: the batch is sealed (batch_sealed)", failure.getMessage());
        assertFalse(failure.isDefinite());
    }

    private static String key(String json) {
        return ContentKey.ofList(Stream.of(new Json.Raw(json)));
    }

    @Test
    void ignoresOnlyTheOrderOfMembers() {
        assertEquals(key("{\"a\": [{\"b\": 1, \"c\": null}], \"d\": 1e999}"), key("{\"d\":1e999,\"a\":[{\"c\":null,\"b\":1}]}"));
        assertNotEquals(key("[1,2]"), key("[2,1]"));
        assertNotEquals(key("[0.1]"), key("[0.10000000000000000001]"));
    }

    @Test
    void readsTheBatchStateOfALaterServer() {
        assertEquals(BatchState.UNKNOWN, StandardJson.INSTANCE.read("{\"state\": \"PAUSED\"}", Batches.Batch.class).state());
    }
}
