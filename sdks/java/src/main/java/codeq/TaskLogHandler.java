package codeq;

import java.io.PrintWriter;
import java.io.StringWriter;
import java.util.logging.ErrorManager;
import java.util.logging.Formatter;
import java.util.logging.Handler;
import java.util.logging.LogRecord;

/**
 * Copies the records of {@code java.util.logging} to {@link Job#log} of the attempt that the current thread processes:
 * {@code Logger.getLogger("").addHandler(new TaskLogHandler())}.
 *
 * <p>In a handler of many tasks, each task of the call gets the record. It ignores the records of all other threads,
 * also of those that a handler starts.
 */
public final class TaskLogHandler extends Handler {
    /** Creates a handler that writes the level, the message and the stack trace of each record. */
    public TaskLogHandler() {
        setFormatter(new Formatter() {
            @Override
            public String format(LogRecord entry) {
                var text = new StringWriter().append(entry.getLevel().getName()).append(' ').append(formatMessage(entry));
                if (entry.getThrown() != null) {
                    entry.getThrown().printStackTrace(new PrintWriter(text.append('\n')));
                }
                return text.toString();
            }
        });
    }

    @Override
    public void publish(LogRecord entry) {
        var jobs = Job.OF_THREAD.get();
        if (jobs == null || !isLoggable(entry)) {
            return;
        }
        try {
            var text = getFormatter().format(entry);
            jobs.forEach(job -> job.log(text));
        } catch (RuntimeException unprintable) {
            reportError(null, unprintable, ErrorManager.FORMAT_FAILURE);
        }
    }

    /** Has no effect: the worker sends the lines. */
    @Override
    public void flush() {}

    /** Has no effect: the log of an attempt ends with the attempt. */
    @Override
    public void close() {}
}
