package codeq.spring;

import codeq.Codeq;
import codeq.CodeqException;
import codeq.ScheduleKeeper;
import codeq.TestCodeq;
import java.time.Duration;
import java.util.List;
import java.util.Queue;
import java.util.concurrent.ConcurrentLinkedQueue;
import org.springframework.context.SmartLifecycle;
import org.springframework.util.StringUtils;

/** Sets the declared schedules at the start. If no server answers, the application starts, and a thread tries again. */
final class ScheduleSetter implements SmartLifecycle {
    /** The longest time for one call, and so the delay of the start during an outage. */
    private static final Duration CALL = Duration.ofSeconds(3);
    private static final Duration PAUSE = Duration.ofSeconds(2);

    private final Codeq codeq;
    private final Declarations declarations;
    private final boolean isEnabled;
    private final boolean hasServer;
    private final String owner;
    private final Queue<DeclaredSchedule> pending = new ConcurrentLinkedQueue<>();
    /** Null if the schedules have no owner. */
    private volatile ScheduleKeeper keeper;
    private volatile Thread retries;
    private volatile boolean isRunning;
    private volatile IllegalStateException refusal;

    ScheduleSetter(Codeq codeq, Declarations declarations, CodeqProperties.Schedules properties) {
        this.codeq = codeq.within(CALL);
        this.declarations = declarations;
        isEnabled = properties.enabled();
        hasServer = !(codeq instanceof TestCodeq);
        owner = properties.owner();
    }

    /** Returns the number of schedules that are not set yet. */
    int pending() {
        return keeper == null || keeper.isAccepted() ? pending.size() : enabled().size();
    }

    /** Returns why the server has refused a schedule after the start, or null. */
    IllegalStateException refusal() {
        var failure = keeper == null ? null : keeper.failure();
        return failure != null && failure.isFinal() ? refused("the schedules of \"" + owner + "\"", failure) : refusal;
    }

    @Override
    public void start() {
        isRunning = true;
        refusal = null;
        pending.clear();
        if (isEnabled && StringUtils.hasText(owner)) {
            declare();
        } else if (isEnabled) {
            setSingly();
        }
    }

    private List<DeclaredSchedule> enabled() {
        return declarations.schedules().stream().filter(schedule -> schedule.times() != null).toList();
    }

    private void declare() {
        keeper = codeq.schedules().keepDeclared(owner, enabled().stream().map(DeclaredSchedule::definition).toList());
        var refused = refusal();
        if (refused != null) {
            keeper.close();
            throw refused;
        }
    }

    private void setSingly() {
        pending.addAll(hasServer ? declarations.schedules() : enabled());
        try {
            setPending();
        } catch (CodeqException outage) {
            CodeqWorker.LOG.warn("the schedules are not set yet, and will be when a server answers: " + outage.getMessage());
            retries = new Thread(this::retry, "codeq-schedules");
            retries.setDaemon(true);
            retries.start();
        }
    }

    /** Throws an {@link IllegalStateException} for a refusal, and a {@link CodeqException} if a later call may succeed. */
    private void setPending() {
        for (var schedule = pending.peek(); schedule != null; schedule = pending.peek()) {
            try {
                schedule.set(codeq);
            } catch (CodeqException failure) {
                if (!failure.isFinal() && !failure.code().equals(CodeqException.INVALID_ARGUMENT)) {
                    throw failure;
                }
                throw refused(schedule.toString(), failure);
            }
            pending.remove(schedule);
        }
    }

    private static IllegalStateException refused(String what, CodeqException failure) {
        var advice = failure.status() == 401 || failure.status() == 403
                ? "; set codeq.token to a producer's token, or set codeq.schedules.enabled=false" : "";
        return new IllegalStateException("cannot set " + what + ": " + failure.getMessage() + advice, failure);
    }

    private void retry() {
        while (retries == Thread.currentThread()) {
            try {
                Thread.sleep(PAUSE.toMillis());
                setPending();
                CodeqWorker.LOG.info("the schedules are set");
                return;
            } catch (CodeqException outage) {
                CodeqWorker.LOG.debug("the schedules are not set yet", outage);
            } catch (IllegalStateException refused) {
                refusal = refused;
                CodeqWorker.LOG.error(refused.getMessage(), refused);
                return;
            } catch (InterruptedException stopped) {
                return;
            }
        }
    }

    @Override
    public void stop() {
        isRunning = false;
        if (keeper != null) {
            keeper.close();
        }
        var thread = retries;
        retries = null;
        if (thread != null) {
            thread.interrupt();
        }
    }

    @Override
    public boolean isRunning() {
        return isRunning;
    }

    /** Comes before the worker, so that an application with a refused schedule claims no task. */
    @Override
    public int getPhase() {
        return DEFAULT_PHASE - 1;
    }
}
