package codeq;

import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;

/** The conditions of a filter, as parameters of a request. */
final class Conditions {
    private final Map<String, List<String>> parameters = new LinkedHashMap<>();

    void add(String name, List<?> values) {
        // Without values, the condition would select everything.
        if (values.isEmpty() || values.contains("")) {
            throw CodeqException.invalid("the filter has an empty value for " + name);
        }
        values.forEach(value -> parameters.computeIfAbsent(name, absent -> new ArrayList<>()).add(value.toString()));
    }

    /** Returns a copy, to which the caller can add parameters. */
    Map<String, List<String>> parameters() {
        var copy = new LinkedHashMap<String, List<String>>();
        parameters.forEach((name, values) -> copy.put(name, List.copyOf(values)));
        return copy;
    }
}
