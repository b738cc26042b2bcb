import codeq.Codeq;
import java.util.Arrays;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.Semaphore;
import java.util.concurrent.locks.LockSupport;

/** Producers and a worker in one process. ../application.py describes the arguments and the output. */
final class Application {
    record Mail(long sent, String text) {}

    public static void main(String[] arguments) throws InterruptedException {
        int[] numbers = Arrays.stream(arguments).mapToInt(Integer::parseInt).toArray();
        int producers = numbers[0], slots = numbers[1], pause = numbers[2], warmUp = numbers[3], seconds = numbers[4];
        var codeq = Codeq.connect();
        var backlog = new Semaphore(1000);
        var waits = new ConcurrentLinkedQueue<Long>();
        var text = "x".repeat(1000);
        codeq.worker()
                .slots(slots)
                .consume("bench", Mail.class, mail -> {
                    backlog.release();
                    waits.add(System.nanoTime() - mail.sent());
                })
                .start();
        Runnable produce = () -> {
            while (true) {
                backlog.acquireUninterruptibly();
                codeq.create("bench", new Mail(System.nanoTime(), text));
                LockSupport.parkNanos(pause * 1_000_000L);
            }
        };
        for (int left = producers; left > 0; left--) {
            new Thread(produce).start();
        }
        Thread.sleep(warmUp * 1000L);
        waits.clear();
        Thread.sleep(seconds * 1000L);
        Long[] sorted = waits.toArray(Long[]::new);
        Arrays.sort(sorted);
        System.out.println(sorted.length / seconds + " " + sorted[sorted.length / 2] / 1e6);
    }
}
