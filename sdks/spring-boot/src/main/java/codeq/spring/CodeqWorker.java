package codeq.spring;

import codeq.Codeq;
import codeq.Worker;
import java.util.Collection;
import java.util.List;
import java.util.Optional;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.springframework.context.SmartLifecycle;

/**
 * Runs the handlers of the application. The worker starts in the last phase and stops in the first one, so running handlers can
 * use all other beans.
 */
public final class CodeqWorker implements SmartLifecycle {
    static final Log LOG = LogFactory.getLog(CodeqWorker.class);

    private final Codeq codeq;
    private final CodeqProperties.Worker properties;
    private final Declarations declarations;
    private final List<CodeqCustomizer> customizers;
    private volatile Worker worker;

    CodeqWorker(Codeq codeq, CodeqProperties.Worker properties, Declarations declarations, List<CodeqCustomizer> customizers) {
        this.codeq = codeq;
        this.properties = properties;
        this.declarations = declarations;
        this.customizers = customizers;
    }

    /** Returns the worker of the latest start, if there was one. */
    public Optional<Worker> current() {
        return Optional.ofNullable(worker);
    }

    @Override
    public boolean isAutoStartup() {
        return properties.enabled();
    }

    /** Starts a worker if there are handlers. It throws if the server refuses the worker, but not if no server answers. */
    @Override
    public synchronized void start() {
        var queues = queues();
        if (isRunning() || queues.isEmpty()) {
            return;
        }
        var builder = codeq.worker().countInterrupted(properties.countInterrupted());
        queues.forEach(queue -> declarations.handlers().get(queue).addTo(builder));
        Optional.ofNullable(properties.slots()).ifPresent(builder::slots);
        Optional.ofNullable(properties.lease()).ifPresent(builder::lease);
        Optional.ofNullable(properties.grace()).ifPresent(builder::grace);
        Optional.ofNullable(properties.maxOverdue()).ifPresent(builder::maxOverdue);
        Optional.ofNullable(properties.instance()).ifPresent(builder::instance);
        customizers.forEach(customizer -> customizer.worker(builder));
        worker = builder.start();
        LOG.info("processing the tasks of " + String.join(", ", queues));
    }

    private Collection<String> queues() {
        var known = declarations.handlers().keySet();
        for (var queue : properties.queues()) {
            if (!known.contains(queue)) {
                throw new IllegalStateException("codeq.worker.queues names \"" + queue + "\", but only " + known + " have handlers");
            }
        }
        return properties.queues().isEmpty() ? known : properties.queues();
    }

    /** Waits for running handlers. It blocks, so {@code codeq.worker.grace} limits it, and Spring's timeout for a phase does not. */
    @Override
    public synchronized void stop() {
        current().ifPresent(Worker::close);
    }

    @Override
    public boolean isRunning() {
        return current().filter(started -> !started.isStopped()).isPresent();
    }
}
