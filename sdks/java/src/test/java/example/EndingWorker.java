package example;

import codeq.Codeq;

/** A program whose handler ends it. */
public class EndingWorker {
    public static void main(String[] arguments) {
        Codeq.connect().worker().consume("exit", Integer.class, status -> System.exit(status)).start();
        System.out.println("started");
    }
}
