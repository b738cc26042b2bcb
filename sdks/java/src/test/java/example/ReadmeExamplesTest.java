package example;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import codeq.Codeq;
import codeq.CodeqException;
import codeq.Job;
import codeq.JobException;
import codeq.NewTask;
import codeq.TaskState;
import java.io.InterruptedIOException;
import java.time.Duration;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/** The snippets of the README. {@code ReadmeTest} checks that they are here. */
@Timeout(600)
class ReadmeExamplesTest {
    record Mail(String to) {}

    record Video(String file) {}

    @Test
    void options() {
        try (var codeq = Codeq.inMemory()) {
            var mail = new Mail("you@example.org");
            var task = codeq.create(NewTask.of("mail", mail)
                    .priority(5)                        // 0 to 9; higher ones first
                    .delay(Duration.ofMinutes(1))       // or runAt(instant)
                    .maxAttempts(3)                     // then the task is a dead letter
                    .key("welcome-user-17"));           // one task, however often the program creates it
            assertEquals("welcome-user-17", task.key());
        }
    }

    /** An encoder that stops when its thread is interrupted. */
    private static String encode(Video video) throws InterruptedIOException {
        if (video.file().isEmpty()) {
            throw new InterruptedIOException("no file");
        }
        return video.file() + ".webm";
    }

    private static boolean isBusy() {
        return false;
    }

    static String convert(Video video, Job job) throws Exception {
        if (!video.file().endsWith(".mov")) {
            throw JobException.fail("not a video: " + video.file());
        } else if (isBusy()) {
            throw JobException.retry(Duration.ofMinutes(job.attempt()), "no encoder is free");
        }
        return encode(video);
    }

    @Test
    void errors() {
        try (var codeq = Codeq.inMemory()) {
            codeq.worker().handle("video", Video.class, ReadmeExamplesTest::convert).start();
            assertEquals("a.mov.webm", codeq.create("video", new Video("a.mov")).await(String.class));
            var id = "unknown";
            assertThrows(CodeqException.class, () -> {
                try {
                    codeq.task(id).cancel();
                } catch (CodeqException failure) {
                    switch (failure.code()) {
                        case CodeqException.ALREADY_FINISHED -> System.out.println("too late");
                        case "missing_scope" -> System.out.println("the token does not allow this");
                        default -> throw failure;
                    }
                }
            });
        }
    }

    private static void send(Mail mail) {
        if (mail.to().isEmpty()) {
            throw JobException.fail("no recipient");
        }
    }

    /** The program under test. */
    private static void signUp(Codeq codeq, String address) {
        codeq.create("mail", new Mail(address));
    }

    @Test
    void sendsMail() throws Exception {
        try (var codeq = Codeq.inMemory()) {
            codeq.worker().consume("mail", Mail.class, mail -> send(mail)).start();
            signUp(codeq, "you@example.org");
            codeq.awaitIdle();
            assertEquals(TaskState.COMPLETED, codeq.tasks("mail").get(0).state());
        }
    }
}
