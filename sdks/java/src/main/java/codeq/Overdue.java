package codeq;

import java.lang.System.Logger.Level;

/** Counts the handlers whose attempts have ended without them, and frees their slots up to a limit. */
final class Overdue {
    private final Slots slots;
    private final int limit;
    private int running;
    /** The number of slots that these handlers occupy. */
    private int keptSlots;

    Overdue(Slots slots, int limit) {
        this.slots = slots;
        this.limit = limit;
    }

    synchronized int count() {
        return running;
    }

    synchronized void add() {
        running++;
    }

    /** Records that an overdue handler has returned. */
    synchronized void remove() {
        running--;
        freeKeptSlots();
    }

    /** Frees the slot of an overdue handler, unless too many of them run. */
    synchronized void freeSlot() {
        keptSlots++;
        freeKeptSlots();
        if (keptSlots > 0) {
            var effect = keptSlots == slots.count
                    ? "the worker claims no tasks, because overdue handlers keep all slots" : "an overdue handler keeps its slot";
            Worker.LOG.log(Level.ERROR, effect + "; overdue: " + running + ", limit: " + limit);
        }
    }

    /** Frees the slots that overdue handlers need not keep any more. A stopping worker does not wait for them. */
    synchronized void freeKeptSlots() {
        int kept = slots.isStopping() ? 0 : Math.min(keptSlots, Math.max(running - limit, 0));
        slots.giveBack(keptSlots - kept);
        keptSlots = kept;
    }
}
