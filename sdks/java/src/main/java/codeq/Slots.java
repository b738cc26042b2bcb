package codeq;

import java.time.Duration;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;

/** The slots of a worker. A claim or a task occupies each one that is not free. */
final class Slots {
    final int count;
    private final CountDownLatch stopping = new CountDownLatch(1);
    /** Whether the program has stopped the worker. One that an operator drains is stopping before that. */
    private boolean isClosed;
    private int free;
    /** The number of results that wait for the server without a slot, and its limit. */
    private int reporting;
    private final int mostReporting;

    Slots(int count, int mostReporting) {
        this.count = count;
        this.mostReporting = mostReporting;
        free = count;
    }

    /** Waits for a free slot, and takes up to {@code most}. Returns 0 if the worker is stopping. */
    synchronized int take(int most) throws InterruptedException {
        while (free == 0 && !isStopping()) {
            wait();
        }
        int taken = isStopping() ? 0 : Math.min(free, most);
        free -= taken;
        return taken;
    }

    synchronized void giveBack(int slots) {
        free += slots;
        notifyAll();
    }

    /**
     * Frees the slot of a task whose result is not reported yet, unless too many results wait. After true, the caller
     * calls {@link #reported} instead of {@link #giveBack}.
     */
    synchronized boolean leave() {
        if (reporting == mostReporting) {
            return false;
        }
        reporting++;
        giveBack(1);
        return true;
    }

    synchronized void reported() {
        reporting--;
        if (isStopping()) {
            notifyAll();
        }
    }

    /** Hands out no more slots. Returns false if that was so before. */
    synchronized boolean stop() {
        boolean isFirst = !isStopping();
        stopping.countDown();
        notifyAll();
        return isFirst;
    }

    /** Like {@link #stop}, and ends {@link #awaitIdleOrClosed}. Returns false after the first call. */
    synchronized boolean close() {
        boolean isFirst = !isClosed;
        isClosed = true;
        stop();
        return isFirst;
    }

    boolean isStopping() {
        return stopping.getCount() == 0;
    }

    /** Waits for a time, or until the worker is stopping. */
    void pause(long nanos) {
        try {
            stopping.await(nanos, TimeUnit.NANOSECONDS);
        } catch (InterruptedException interruption) {
            Thread.currentThread().interrupt();
        }
    }

    /** Waits until a stopping worker has no task, and returns whether it is so. An interrupted thread does not wait. */
    synchronized boolean awaitIdle(Duration longest) {
        long end = System.nanoTime() + Client.nanos(longest);
        try {
            while (!isIdle() && end - System.nanoTime() > 0) {
                TimeUnit.NANOSECONDS.timedWait(this, end - System.nanoTime());
            }
        } catch (InterruptedException interruption) {
            Thread.currentThread().interrupt();
        }
        return isIdle();
    }

    /** Waits without a time limit until a stopping worker has no task, or until {@link #close}. */
    synchronized void awaitIdleOrClosed() {
        try {
            while (!isIdle() && !isClosed) {
                wait();
            }
        } catch (InterruptedException interruption) {
            Thread.currentThread().interrupt();
        }
    }

    private boolean isIdle() {
        return free == count && reporting == 0;
    }
}
