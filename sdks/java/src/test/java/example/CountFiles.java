package example;

import codeq.BatchTask;
import codeq.Codeq;
import codeq.Job;
import codeq.JobAttempt;
import codeq.NewBatch;
import codeq.NewTask;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.LinkOption;
import java.nio.file.Path;
import java.util.List;
import java.util.concurrent.LinkedBlockingQueue;

/** Counts the files below a folder with a batch that grows: each folder is a task. */
public final class CountFiles {
    private CountFiles() {}

    /** Adds a task for each subfolder, and returns the number of files. */
    static int visit(String folder, Job job) throws IOException {
        try (var listing = Files.list(Path.of(folder))) {
            var entries = listing.sorted().toList();
            var subfolders = entries.stream().filter(entry -> Files.isDirectory(entry, LinkOption.NOFOLLOW_LINKS)).toList();
            job.addTasks(subfolders.stream().map(path -> BatchTask.of(NewTask.of("folder", path.toString()))).toList());
            return entries.size() - subfolders.size();
        }
    }

    static int sum(Object payload, Job job) {
        return job.batchResultsOf(List.of("folder")).mapToInt(folder -> folder.result(int.class)).sum();
    }

    /** Runs the batch with a worker of its own, and returns the sum. */
    static int count(Codeq codeq, String root) throws InterruptedException {
        var batch = codeq.batches().create(new NewBatch().name("count files")
                .task(NewTask.of("folder", root))
                .task(BatchTask.of(NewTask.of("sum", null)).dependsOnAll().ifFailed(BatchTask.IfFailed.RUN)));
        var attempts = new LinkedBlockingQueue<JobAttempt>();
        codeq.worker().handle("folder", String.class, CountFiles::visit).handle("sum", Object.class, CountFiles::sum)
                .onAttempt(attempts::add).start();
        while (true) {
            var task = attempts.take().task();
            if (task.queue().equals("sum") && batch.id().equals(task.batchId())) {
                return task.await(int.class);
            }
        }
    }

    /** Prints the number of files below the folder that the first argument names. */
    public static void main(String[] arguments) throws InterruptedException {
        try (var codeq = Codeq.connect()) {
            System.out.println(count(codeq, arguments[0]) + " files");
        }
    }
}
