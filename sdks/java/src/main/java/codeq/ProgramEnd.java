package codeq;

/** Tells whether a program ends with the current thread. */
final class ProgramEnd {
    private ProgramEnd() {}

    /**
     * Returns whether the main method has returned, and only the SDK's threads that close workers keep the program
     * alive.
     */
    static boolean isNear() {
        // The launcher waits under this name after the main method has returned.
        var names = Thread.getAllStackTraces().keySet().stream().filter(thread -> !thread.isDaemon()).map(Thread::getName).toList();
        return names.contains("DestroyJavaVM")
                && names.stream().allMatch(name -> name.equals("DestroyJavaVM") || name.equals("codeq-close"));
    }
}
