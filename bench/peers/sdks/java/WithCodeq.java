import codeq.Codeq;
import java.util.Scanner;

/** The producer and the worker with codeq. ../libraries.py describes the modes. */
final class WithCodeq {
    record Payload(String text) {}

    public static void main(String[] arguments) {
        var codeq = Codeq.connect();
        if (arguments[0].equals("work")) {
            codeq.worker().consume("bench", Payload.class, payload -> {}).start();
            return;
        }
        var counts = new Scanner(System.in);
        while (counts.hasNextInt()) {
            for (int left = counts.nextInt(); left > 0; left--) {
                codeq.create("bench", new Payload("x".repeat(100)));
            }
            System.out.println();
        }
    }
}
