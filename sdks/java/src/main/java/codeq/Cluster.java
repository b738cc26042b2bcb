package codeq;

import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.atomic.AtomicInteger;

/**
 * What the clients of a process know about a list of endpoints.
 *
 * @param preferred the index of the endpoint for the next request
 */
record Cluster(List<String> endpoints, AtomicInteger preferred, Sessions sessions) {
    private static final int LISTS = 1024;
    private static final Map<List<String>, Cluster> KNOWN = new HashMap<>();

    /** Creates one that no other client shares. */
    Cluster(List<String> endpoints) {
        this(endpoints, new AtomicInteger(), new Sessions());
    }

    static synchronized Cluster shared(List<String> endpoints) {
        if (KNOWN.size() == LISTS && !KNOWN.containsKey(endpoints)) {
            forgetAll();
        }
        return KNOWN.computeIfAbsent(endpoints, Cluster::new);
    }

    static synchronized void forgetAll() {
        KNOWN.clear();
    }
}
