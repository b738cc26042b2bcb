package codeq;

import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.function.Function;
import java.util.stream.Stream;

/** A part of a list. Pages before the last one can be short or empty. */
public final class ListPage<T> {
    private final List<T> items;
    private final Progress progress;
    private final Function<String, ListPage<T>> reader;

    private record Progress(String nextCursor, boolean partial, long scanned) {}

    private ListPage(List<T> items, Progress progress, Function<String, ListPage<T>> reader) {
        this.items = items;
        this.progress = progress;
        this.reader = reader;
    }

    /** Reads the first page of a list. {@code items} takes the items from an answer of the type {@code type}. */
    static <A, T> ListPage<T> read(Codeq codeq, String path, Map<String, ?> query, Class<A> type, Function<A, List<T>> items) {
        return read(codeq, path, query, Map.of(), type, items);
    }

    /** Reads the first page of a list with the further parameters {@code firstPage}, which later pages do not have. */
    static <A, T> ListPage<T> read(
            Codeq codeq, String path, Map<String, ?> query, Map<String, ?> firstPage, Class<A> type, Function<A, List<T>> items) {
        return new Function<String, ListPage<T>>() {
            @Override
            public ListPage<T> apply(String cursor) {
                var call = Call.get(path).query(query).query(cursor == null ? firstPage : Map.of("cursor", cursor));
                var text = codeq.send(call, Json.Raw.class).text();
                var found = items.apply(StandardJson.INSTANCE.read(text, type));
                return new ListPage<>(List.copyOf(found), StandardJson.INSTANCE.read(text, Progress.class), this);
            }
        }.apply(null);
    }

    /** Returns the items of this page. */
    public List<T> items() {
        return items;
    }

    /** Returns whether the time for this page was over before it was full. {@link #next} continues the search. */
    public boolean isPartial() {
        return progress.partial();
    }

    /** Returns the number of tasks that the server has examined for a page of tasks. */
    public long scanned() {
        return progress.scanned();
    }

    /** Reads the next page. Returns null after the last one. */
    public ListPage<T> next() {
        return progress.nextCursor() == null ? null : reader.apply(progress.nextCursor());
    }

    /** Returns the items of this page and all later ones, which it reads as they are needed. */
    public Stream<T> all() {
        return Stream.iterate(this, Objects::nonNull, ListPage::next).flatMap(page -> page.items.stream());
    }
}
