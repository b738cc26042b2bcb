package codeq;

import java.util.Optional;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.Flow;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;

/** Hands the lines of an answer to a thread, one at a time. An input stream would have no time limit for reading. */
final class LineQueue implements Flow.Subscriber<String> {
    /** An empty element is the end. */
    private final BlockingQueue<Optional<String>> lines = new LinkedBlockingQueue<>();
    private volatile Flow.Subscription subscription;

    /** Returns the next line, or null at the end. */
    String next(long timeoutNanos) throws InterruptedException, TimeoutException {
        var line = lines.poll(timeoutNanos, TimeUnit.NANOSECONDS);
        if (line == null) {
            throw new TimeoutException();
        }
        line.ifPresent(text -> subscription.request(1));
        return line.orElse(null);
    }

    void cancel() {
        if (subscription != null) {
            subscription.cancel();
        }
    }

    @Override
    public void onSubscribe(Flow.Subscription started) {
        subscription = started;
        started.request(1);
    }

    @Override
    public void onNext(String line) {
        lines.add(Optional.of(line));
    }

    @Override
    public void onError(Throwable failure) {
        onComplete();
    }

    @Override
    public void onComplete() {
        lines.add(Optional.empty());
    }
}
