package codeq.spring;

import static codeq.spring.Applications.inMemory;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import codeq.Codeq;
import codeq.NewTask;
import codeq.TaskState;
import java.io.IOException;
import java.io.InterruptedIOException;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.LinkedBlockingQueue;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.test.context.runner.ApplicationContextRunner;
import org.springframework.context.annotation.Scope;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.TransactionStatus;
import org.springframework.transaction.annotation.EnableTransactionManagement;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.transaction.support.SimpleTransactionStatus;

/** Tests how the transactions of handlers end, with a transaction manager that records its events. */
@Timeout(600)
class TransactionTest {
    @EnableTransactionManagement
    static class Database implements PlatformTransactionManager {
        final BlockingQueue<String> events = new LinkedBlockingQueue<>();

        @Override
        public TransactionStatus getTransaction(TransactionDefinition definition) {
            events.add("begin");
            return new SimpleTransactionStatus();
        }

        @Override
        public void commit(TransactionStatus status) {
            events.add(status.isRollbackOnly() ? "rollback" : "commit");
        }

        @Override
        public void rollback(TransactionStatus status) {
            events.add("rollback");
        }
    }

    static class Bookings {
        @Transactional
        @CodeqHandler("book")
        void book() throws Exception {
            new CountDownLatch(1).await();
        }

        @Transactional
        @CodeqHandler("refuse")
        void refuse() throws IOException {
            throw new IOException("refused");
        }
    }

    @Scope("prototype")
    static class Prototype extends Bookings {}

    static class Circular extends Bookings {
        @Autowired
        Circular self;
    }

    interface Upload {
        void upload() throws IOException;
    }

    static class BehindInterface implements Upload {
        @Override
        @Transactional
        @CodeqHandler("book")
        public void upload() throws IOException {
            try {
                new CountDownLatch(1).await();
            } catch (InterruptedException interruption) {
                throw new InterruptedIOException();
            }
        }
    }

    static class Caller {
        @Autowired
        Bookings bookings;

        @CodeqHandler("call")
        void call() throws Exception {
            bookings.book();
        }
    }

    private static void assertEndAfterInterruption(ApplicationContextRunner application, String queue, String end) {
        application.withPropertyValues("codeq.worker.grace=0s").run(context -> {
            var events = context.getBean(Database.class).events;
            context.getBean(Codeq.class).create(queue, 1);
            assertThat(events.take()).isEqualTo("begin");
            context.stop();
            assertThat(events.take()).isEqualTo(end);
        });
    }

    @ParameterizedTest
    @ValueSource(classes = {Bookings.class, Prototype.class, Circular.class, BehindInterface.class})
    void anInterruptedHandlerRollsBack(Class<?> bean) {
        var application = inMemory(Database.class, bean).withAllowCircularReferences(true);
        assertEndAfterInterruption(application, "book", "rollback");
    }

    @Test
    void otherTransactionsKeepTheRulesOfSpring() {
        assertEndAfterInterruption(inMemory(Database.class, Bookings.class, Caller.class), "call", "commit");
        inMemory(Database.class, Bookings.class).run(context -> {
            var task = context.getBean(Codeq.class).create(NewTask.of("refuse", 1).maxAttempts(1)).await();
            assertThat(task.state()).isEqualTo(TaskState.DEAD);
            assertThatThrownBy(context.getBean(Bookings.class)::refuse).isInstanceOf(IOException.class);
            assertThat(context.getBean(Database.class).events).containsExactly("begin", "commit", "begin", "commit");
        });
    }
}
