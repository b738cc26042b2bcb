// Command files counts the files below a folder with a batch that grows: each folder is a task.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"path/filepath"

	"codeq"
)

// visit adds a task for each subfolder, and returns the number of files.
func visit(ctx context.Context, folder string) (int, error) {
	entries, err := os.ReadDir(folder)
	if err != nil {
		return 0, err
	}
	var subfolders []codeq.BatchTask
	for _, entry := range entries {
		if entry.IsDir() {
			task := codeq.NewTask{Queue: "folder", Payload: filepath.Join(folder, entry.Name())}
			subfolders = append(subfolders, codeq.BatchTask{Task: task})
		}
	}
	return len(entries) - len(subfolders), codeq.AddTasks(ctx, subfolders)
}

func sum(ctx context.Context, _ any) (total int, err error) {
	for result, err := range codeq.BatchResultsOf(ctx, "folder") {
		var files int
		if err == nil {
			err = result.DecodeResult(&files)
		}
		if err != nil {
			return 0, err
		}
		total += files
	}
	return total, nil
}

// count runs the batch with a worker of its own, and returns the sum.
func count(ctx context.Context, client *codeq.Client, root string) (int, error) {
	batch, err := client.CreateBatch(ctx, codeq.NewBatch{Name: "count files", Tasks: []codeq.BatchTask{
		{Task: codeq.NewTask{Queue: "folder", Payload: root}},
		{Task: codeq.NewTask{Queue: "sum"}, DependsOnAll: true, IfFailed: codeq.RunAnyway},
	}})
	if err != nil {
		return 0, err
	}
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	var last codeq.Attempt
	worker := client.Worker(codeq.Handle("folder", visit), codeq.Handle("sum", sum),
		codeq.OnAttempt(func(_ context.Context, attempt codeq.Attempt) {
			if attempt.Task.Queue == "sum" && attempt.Task.BatchID == batch.ID {
				last = attempt
				stop()
			}
		}))
	if err := worker.Run(ctx); err != nil {
		return 0, err
	} else if last.Outcome != codeq.OutcomeCompleted {
		return 0, fmt.Errorf("cannot sum the results: %w", last.Err)
	}
	return codeq.Await[int](context.WithoutCancel(ctx), client, last.Task.ID)
}

func main() {
	if len(os.Args) != 2 {
		log.Fatal("usage: files FOLDER")
	}
	files, err := count(context.Background(), codeq.New(), os.Args[1])
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(files, "files")
}
