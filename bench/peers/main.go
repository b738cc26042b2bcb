// Command peers compares codeq with other task queues on one machine. README.md describes the method.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"maps"
	"math"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"time"
)

type system struct {
	name  string
	start func(setup) (*load, error)
	three bool // supports three nodes
}

var systems = []system{
	{"codeq", codeqLoad, true},
	{"codeq-go", codeqGoLoad, true},
	{"codeq-batch", codeqBatchLoad, true},
	{"codeq-streams", codeqStreamsLoad, true},
	{"codeq-sdk", codeqSDKLoad, true},
	{"codeq-sdk-single", codeqSDKSingleLoad, true},
	{"asynq", asynqLoad, false},
	{"redis-streams", streamsLoad, false},
	{"redis-streams-batch", streamsBatchLoad, false},
	{"beanstalkd", beanstalkdLoad, false},
	{"nats", natsLoad, true},
	{"nats-async", natsAsyncLoad, true},
	{"nats-batch", natsBatchLoad, true},
	{"rabbitmq", rabbitLoad, true},
	{"rabbitmq-batch", rabbitBatchLoad, true},
}

// order describes one run. Each run is a process of its own, so that it cannot affect the next one.
type order struct {
	System         string
	Sync           bool
	Nodes, Backlog int
	Waiting        int
	Warmup, Length time.Duration
	Codeq, Folder  string
}

func main() {
	var err error
	if len(os.Args) == 3 && os.Args[1] == "run-one" {
		err = runOne(os.Args[2])
	} else {
		err = compare()
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "peers:", err)
		os.Exit(1)
	}
}

func runOne(text string) error {
	var o order
	if err := json.Unmarshal([]byte(text), &o); err != nil {
		return err
	}
	dir, err := os.MkdirTemp(o.Folder, "peers-")
	if err != nil {
		return err
	}
	end := func() { stopServers(); os.RemoveAll(dir) }
	asked := make(chan os.Signal, 1)
	signal.Notify(asked, os.Interrupt, syscall.SIGTERM)
	go func() { <-asked; end(); os.Exit(130) }()
	defer end()

	i := slices.IndexFunc(systems, func(s system) bool { return s.name == o.System })
	l, err := systems[i].start(setup{dir: dir, sync: o.Sync, nodes: o.Nodes, codeq: o.Codeq})
	if err != nil {
		return err
	}
	run := func() (*outcome, error) { return measure(l, o.Warmup, o.Length, o.Backlog) }
	if l.generator != nil {
		run = func() (*outcome, error) { return l.generator(o.Warmup, o.Length) }
	}
	if o.Waiting > 0 {
		run = func() (*outcome, error) { return measureWaiting(l, o.Waiting) }
	}
	result, err := run()
	if err != nil {
		return err
	}
	return json.NewEncoder(os.Stdout).Encode(result)
}

func compare() error {
	var names []string
	for _, s := range systems {
		names = append(names, s.name)
	}
	seconds := flag.Float64("seconds", 5, "`length` of each run in seconds, without the warm-up")
	warmup := flag.Float64("warmup", 1, "`length` of the warm-up in seconds")
	rounds := flag.Int("rounds", 3, "`number` of rounds; each system runs once per round")
	chosen := flag.String("systems", strings.Join(names, ","), "`names`, separated by commas")
	durability := flag.String("durability", "sync", "sync: acknowledge after fsync; buffered: a crash loses at most one second")
	nodes := flag.Int("nodes", 1, "`number` of nodes: 1, or 3 for codeq, nats and rabbitmq")
	backlog := flag.Int("backlog", 2000, "maximum number of `tasks` that wait in the queue")
	waiting := flag.Int("waiting", 0, "measure the memory and the restart with this number of waiting `tasks` instead of cycles; needs --json")
	binary := flag.String("codeq", "codeq", "`path` of codeq")
	folder := flag.String("dir", os.TempDir(), "`folder` for the data of the servers; its disk is measured")
	asJSON := flag.Bool("json", false, "print all runs as JSON instead of tables; a failed run is one of them, not an error")
	flag.Parse()
	if *durability != "sync" && *durability != "buffered" || *nodes != 1 && *nodes != 3 || *waiting > 0 && !*asJSON || flag.NArg() > 0 {
		return errors.New("invalid arguments; see --help")
	}
	var run []string
	for name := range strings.SplitSeq(*chosen, ",") {
		i := slices.Index(names, name)
		if i < 0 {
			return fmt.Errorf("unknown system %q; expected one of %s", name, strings.Join(names, ", "))
		}
		if *nodes == 1 || systems[i].three {
			run = append(run, name)
		}
	}
	path, err := filepath.Abs(*binary)
	if err != nil {
		return err
	}
	// The servers have other working directories.
	if *folder, err = filepath.Abs(*folder); err != nil {
		return err
	}
	self, err := os.Executable()
	if err != nil {
		return err
	}
	ctx, cancel := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer cancel()

	fsync, err := fsyncTime(*folder)
	if err != nil {
		return err
	}
	results := map[string][]*outcome{}
	var wrong []string
	for round := range *rounds {
		for _, name := range run {
			text, err := json.Marshal(order{System: name, Sync: *durability == "sync", Nodes: *nodes, Backlog: *backlog, Waiting: *waiting,
				Warmup: duration(*warmup), Length: duration(*seconds), Codeq: path, Folder: *folder})
			if err != nil {
				return err
			}
			child := exec.CommandContext(ctx, self, "run-one", string(text))
			child.Cancel = func() error { return child.Process.Signal(syscall.SIGTERM) }
			var complaint strings.Builder
			child.Stderr = io.MultiWriter(os.Stderr, &complaint)
			said, err := child.Output()
			if ctx.Err() != nil {
				return errors.New("interrupted")
			}
			var o *outcome
			if err == nil {
				err = json.Unmarshal(said, &o)
			}
			if err != nil {
				o = &outcome{Wrong: fmt.Sprintf("%v (%.300s)", err, strings.Join(strings.Fields(complaint.String()), " "))}
			}
			results[name] = append(results[name], o)
			if o.Wrong != "" {
				wrong = append(wrong, fmt.Sprintf("round %d, %s: %s", round+1, name, o.Wrong))
			}
			fmt.Fprintf(os.Stderr, "round %d  %-20s %8.0f cycles/s  %8d tasks checked  %s\n", round+1, name, o.Cycles, o.Tasks, o.Wrong)
		}
	}
	if *asJSON {
		return json.NewEncoder(os.Stdout).Encode(map[string]any{"FsyncMs": fsync.Seconds() * 1e3, "Results": results})
	}
	fmt.Printf("Durability %s, %d node(s), runs of %g s, payloads of %d bytes, up to %d waiting tasks, %d cores, fsync %.2f ms.\n\n",
		*durability, *nodes, *seconds, payloadBytes, *backlog, runtime.NumCPU(), fsync.Seconds()*1e3)
	report(run, results, *rounds)
	if len(wrong) > 0 {
		return errors.New("some runs failed:\n" + strings.Join(wrong, "\n"))
	}
	return nil
}

func report(run []string, results map[string][]*outcome, rounds int) {
	middle := func(name string, of func(*outcome) float64) float64 {
		var all []float64
		for _, o := range results[name] {
			if o.Wrong == "" {
				all = append(all, of(o))
			}
		}
		return median(all)
	}
	rows := [][]string{{"system", "clients", "at once", "cycles/s", "enqueue p50 ms", "p99 ms", "server CPU s/10k", "client CPU s/10k", "server MiB"}}
	for _, name := range run {
		o := results[name][0]
		rows = append(rows, []string{name, fmt.Sprintf("%d+%d", o.Producers, o.Workers), fmt.Sprint(o.Batch),
			fmt.Sprintf("%.0f", middle(name, func(o *outcome) float64 { return o.Cycles })),
			fmt.Sprintf("%.2f", middle(name, func(o *outcome) float64 { return o.P50 })),
			fmt.Sprintf("%.2f", middle(name, func(o *outcome) float64 { return o.P99 })),
			fmt.Sprintf("%.2f", middle(name, func(o *outcome) float64 { return o.ServerCPU })),
			fmt.Sprintf("%.2f", middle(name, func(o *outcome) float64 { return o.ClientCPU })),
			fmt.Sprintf("%.0f", middle(name, func(o *outcome) float64 { return o.MiB }))})
	}
	table(rows)

	for _, ours := range []string{"codeq", "codeq-go", "codeq-batch", "codeq-streams", "codeq-sdk"} {
		if results[ours] == nil {
			continue
		}
		fmt.Printf("Cycles/s of %s divided by those of the other system in the same round:\n\n", ours)
		rows := [][]string{{"system"}}
		for round := range rounds {
			rows[0] = append(rows[0], fmt.Sprintf("round %d", round+1))
		}
		rows[0] = append(rows[0], "median")
		for _, name := range run {
			if strings.HasPrefix(name, "codeq") {
				continue
			}
			row, ratios := []string{name}, []float64{}
			for round, o := range results[name] {
				if o.Wrong != "" || results[ours][round].Wrong != "" {
					row = append(row, "failed")
					continue
				}
				ratio := results[ours][round].Cycles / o.Cycles
				ratios = append(ratios, ratio)
				row = append(row, fmt.Sprintf("%.2f", ratio))
			}
			rows = append(rows, append(row, fmt.Sprintf("%.2f", median(ratios))))
		}
		if len(rows) > 1 {
			table(rows)
		}
	}
}

// table prints a Markdown table.
func table(rows [][]string) {
	widths := map[int]int{}
	for _, row := range rows {
		for i, cell := range row {
			widths[i] = max(widths[i], len(cell))
		}
	}
	line := func(row []string) {
		for i, cell := range row {
			if i == 0 {
				fmt.Printf("| %-*s ", widths[i], cell)
			} else {
				fmt.Printf("| %*s ", widths[i], cell)
			}
		}
		fmt.Println("|")
	}
	line(rows[0])
	rule := make([]string, len(rows[0]))
	for i := range slices.Sorted(maps.Keys(widths)) {
		rule[i] = strings.Repeat("-", max(widths[i]-1, 1)) + map[bool]string{true: "-", false: ":"}[i == 0]
	}
	line(rule)
	for _, row := range rows[1:] {
		line(row)
	}
	fmt.Println()
}

func median(all []float64) float64 {
	if len(all) == 0 {
		return math.NaN()
	}
	all = slices.Sorted(slices.Values(all))
	return (all[(len(all)-1)/2] + all[len(all)/2]) / 2
}

func duration(seconds float64) time.Duration { return time.Duration(seconds * float64(time.Second)) }

// fsyncTime returns the median time of a small write and its fsync. The figures depend on it.
func fsyncTime(folder string) (time.Duration, error) {
	file, err := os.CreateTemp(folder, "peers-")
	if err != nil {
		return 0, err
	}
	defer os.Remove(file.Name())
	defer file.Close()
	var all []float64
	for range 200 {
		began := time.Now()
		_, err := file.Write(make([]byte, 4096))
		if err := errors.Join(err, file.Sync()); err != nil {
			return 0, err
		}
		all = append(all, time.Since(began).Seconds())
	}
	return duration(median(all)), nil
}
