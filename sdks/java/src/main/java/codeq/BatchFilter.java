package codeq;

import java.util.List;

/** Selects batches. A batch must meet all conditions. */
public final class BatchFilter {
    final Conditions conditions = new Conditions();

    private BatchFilter() {}

    /** Returns a filter without conditions. */
    public static BatchFilter all() {
        return new BatchFilter();
    }

    /** Selects the batches that have one of some states. */
    public BatchFilter states(BatchState... states) {
        return add("state", List.of(states));
    }

    /** Selects the batches with a name. */
    public BatchFilter name(String name) {
        return add("name", List.of(name));
    }

    /** Selects the batches whose names contain a text, in any case. */
    public BatchFilter search(String text) {
        return add("search", List.of(text));
    }

    /** Selects the batches with a label. */
    public BatchFilter label(String name, String value) {
        return add("label", List.of(name + ":" + value));
    }

    /** Selects the child batches of a batch. */
    public BatchFilter parent(String id) {
        return add("parentId", List.of(id));
    }

    /** Leaves out child batches. */
    public BatchFilter outermost() {
        return add("outermost", List.of(true));
    }

    private BatchFilter add(String name, List<?> values) {
        conditions.add(name, values);
        return this;
    }
}
