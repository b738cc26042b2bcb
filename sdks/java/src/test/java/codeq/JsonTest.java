package codeq;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.math.BigInteger;
import java.time.Duration;
import java.time.Instant;
import java.time.MonthDay;
import java.time.OffsetTime;
import java.time.Period;
import java.time.Year;
import java.time.YearMonth;
import java.time.ZoneId;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.UUID;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

class JsonTest {
    private static final StandardJson JSON = StandardJson.INSTANCE;

    enum Color { RED, GREEN }

    record Item(String name, int count) {}

    record Order(
            UUID id, List<Item> items, Map<String, Double> prices, Optional<String> note, Optional<String> other, Color color,
            Instant at, Duration length, long[] numbers, Set<Color> colors, Json.Raw raw, boolean isPaid, char letter,
            Map<Integer, Item> byNumber) {}

    private static <T> T read(String text, Class<T> type) {
        return JSON.read(text, type);
    }

    @Test
    void readsWhatItWrites() {
        var order = new Order(
                UUID.randomUUID(), List.of(new Item("grüße ✓ 😀 \"\\\n\u0000", -3)), Map.of("a", 1.5), Optional.of("n"),
                Optional.empty(),
                Color.GREEN, Instant.parse("2026-01-02T03:04:05.678Z"), Duration.ofMillis(1500), new long[] {1, Long.MAX_VALUE},
                Set.of(Color.RED), new Json.Raw("{\"x\": 1.0}"), true, 'ü', Map.of(7, new Item("b", 1)));
        var text = JSON.write(order);
        var found = read(text, Order.class);
        assertEquals(text, JSON.write(found));
        assertEquals(order.items(), found.items());
        assertArrayEquals(order.numbers(), found.numbers());
        assertEquals(order.byNumber(), found.byNumber());
        assertEquals(order.raw(), found.raw());
        assertEquals(Optional.empty(), found.other());
    }

    @Test
    void readsFurtherTimesAndBase64() {
        for (var value : List.of(YearMonth.of(2026, 1), Period.ofDays(3), OffsetTime.parse("10:15+01:00"),
                Year.of(2026), MonthDay.of(2, 3))) {
            assertEquals(value, read(JSON.write(value), value.getClass()));
        }
        assertEquals(ZoneId.of("Europe/Berlin"), read(JSON.write(ZoneId.of("Europe/Berlin")), ZoneId.class));
        assertArrayEquals(new byte[] {1, -1}, read("\"Af8=\"", byte[].class));
        assertArrayEquals(new byte[] {1, -1}, read(JSON.write(new byte[] {1, -1}), byte[].class));
    }

    record Box<T>(T first, List<T> rest) {}

    @Test
    void readsGenericTypes() {
        var type = new JsonType<Box<Box<Item>>>() {};
        var inner = new Box<>(new Item("a", 1), List.of(new Item("b", 2)));
        var boxes = new Box<>(inner, List.of(inner));
        try (var codeq = Codeq.inMemory()) {
            codeq.worker().handle("a", type, (payload, job) -> payload.rest().get(0).rest()).start();
            assertEquals(inner.rest(), codeq.create("a", boxes).await(new JsonType<List<Item>>() {}));
        }
        try (var codeq = Codeq.builder().json(Json.ofGeneric(JSON::write, JSON::readGeneric)).inMemory()) {
            assertEquals(boxes, codeq.create("a", boxes).payload(type));
        }
    }

    @Test
    void readsNaturalTypes() {
        var large = new BigInteger("9".repeat(30));
        var expected = new ArrayList<>(Arrays.asList(1L, -1.5, 1e3, "é😀/", true, null, Map.of("a", List.of()), large));
        var text = "[1, -1.5, 1e3, \"\\u00e9\\ud83d\\ude00\\/\", true, null, {\"a\": []}, " + "9".repeat(30) + "]";
        assertEquals(expected, read(text, Object.class));
        assertEquals(expected, read(text, List.class));
    }

    @Test
    void ignoresUnknownMembersAndFillsMissingOnes() {
        var found = read("{\"other\": [{\"deep\": null}], \"name\": null}", Item.class);
        assertNull(found.name());
        assertEquals(0, found.count());
    }

    @ParameterizedTest
    @ValueSource(strings = {
        "", "{", "[1,]", "{\"a\"}", "{\"a\":1,}", "01", "1.", "-", "+1", "tru", "\"a", "\"\\x\"", "\"\\u12g4\"", "\"\n\"", "1 2", "'a'",
        "NaN", "\"\\", "[", "{\"a\":", "nul"})
    void refusesWhatIsNotJson(String text) {
        assertThrows(IllegalArgumentException.class, () -> read(text, Object.class));
        assertThrows(IllegalArgumentException.class, () -> read(text, Json.Raw.class));
    }

    @Test
    void describesMismatches() {
        var wrong = assertThrows(IllegalArgumentException.class, () -> read("{\"items\": [{\"count\": 1.5}]}", Order.class));
        assertEquals("items.count: '1.5' is not a valid int", wrong.getMessage());
        wrong = assertThrows(IllegalArgumentException.class, () -> read("{\"count\": 3000000000}", Item.class));
        assertEquals("count: '3000000000' is not a valid int", wrong.getMessage());
        wrong = assertThrows(IllegalArgumentException.class, () -> read("{\"name\": 5}", Item.class));
        assertEquals("name: expected a string at index 9, found '5}'", wrong.getMessage());
        wrong = assertThrows(IllegalArgumentException.class, () -> read("{}", Thread.class));
        assertTrue(wrong.getMessage().contains("does not support java.lang.Thread"), wrong.getMessage());
    }

    @Test
    void refusesValuesWithoutJsonForm() {
        var self = new ArrayList<Object>();
        self.add(self);
        for (var value : new Object[] {Double.NaN, new Object(), self, "\ud800", new Json.Raw("{"), new Json.Raw("1 2")}) {
            assertThrows(IllegalArgumentException.class, () -> JSON.write(value));
        }
        assertThrows(IllegalArgumentException.class, () -> read("[".repeat(100_000), Object.class));
    }
}
