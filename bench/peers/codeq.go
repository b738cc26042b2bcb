package main

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"
)

// codeq is a server with default settings, used through net/http, as by a program without an SDK.
type codeq struct {
	urls []string
	http http.Client
}

type (
	newCodeqTask struct {
		Command string          `json:"command"`
		Payload json.RawMessage `json:"payload"`
	}
	codeqTask struct {
		ID         string          `json:"id"`
		LeaseToken string          `json:"leaseToken"`
		Payload    json.RawMessage `json:"payload"`
	}
	codeqResult struct {
		TaskID     string   `json:"taskId,omitempty"`
		Status     string   `json:"status"`
		LeaseToken string   `json:"leaseToken"`
		Result     struct{} `json:"result"` // required; may be empty
	}
	codeqOutcomes struct {
		Results []struct {
			Status int    `json:"status"`
			Error  string `json:"error"`
		} `json:"results"`
	}
)

func startCodeq(s setup) (*codeq, error) {
	ports, err := freePorts(2 * s.nodes)
	if err != nil {
		return nil, err
	}
	var founders []string
	for i := range s.nodes {
		founders = append(founders, fmt.Sprintf("n%d=%s", i, local(ports[s.nodes+i])))
	}
	// Keep as many idle connections as there are clients. The default is two.
	c := &codeq{http: http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: 32}}}
	for i := range s.nodes {
		name := fmt.Sprintf("n%d", i)
		args := []string{"serve", "--data-dir", filepath.Join(s.dir, name), "--http-addr", local(ports[i]), "--log-level", "warn"}
		// Neither the free space of this machine nor the wait for load balancers belongs to the measurement.
		args = append(args, "--disk-low", "0", "--disk-critical", "0", "--drain-delay", "0s")
		if !s.sync {
			args = append(args, "--storage-durability", "buffered") // a crash loses at most 50 ms
		}
		if s.nodes > 1 {
			args = append(args, "--node-id", name, "--initial-cluster", strings.Join(founders, ","))
		}
		if _, err := launch(s.dir, name, nil, s.codeq, args...); err != nil {
			return nil, err
		}
		c.urls = append(c.urls, "http://"+local(ports[i]))
	}
	return c, ready(func() error {
		for _, url := range c.urls {
			if _, err := c.call(context.Background(), http.MethodGet, url+"/readyz", nil, nil); err != nil {
				return err
			}
		}
		return nil
	})
}

// call sends in and reads the response into out, both as JSON. After status 204, out is unchanged.
func (c *codeq) call(ctx context.Context, method, url string, in, out any) (int, error) {
	var body io.Reader
	if in != nil {
		raw, err := json.Marshal(in)
		if err != nil {
			return 0, err
		}
		body = bytes.NewReader(raw)
	}
	request, err := http.NewRequestWithContext(ctx, method, url, body)
	if err != nil {
		return 0, err
	}
	response, err := c.http.Do(request)
	if err != nil {
		return 0, err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err == nil && response.StatusCode > 299 {
		err = fmt.Errorf("%s %s: %s %.200s", method, url, response.Status, text)
	}
	if err == nil && out != nil && response.StatusCode != http.StatusNoContent {
		err = json.Unmarshal(text, out)
	}
	return response.StatusCode, err
}

// tasks returns the URL for client i. Clients are spread over the nodes, because every node accepts every request.
func (c *codeq) tasks(i int) string { return c.urls[i%len(c.urls)] + "/v1/codeq/tasks" }

func (c *codeq) left() (int, error) {
	var q struct{ Ready, Delayed, InProgress, DLQ int }
	_, err := c.call(context.Background(), http.MethodGet, c.urls[0]+"/v1/codeq/queues/bench", nil, &q)
	return q.Ready + q.Delayed + q.InProgress + q.DLQ, err
}

// codeqLoad makes one call per step: one by the producer and two by the worker.
func codeqLoad(s setup) (*load, error) {
	c, err := startCodeq(s)
	if err != nil {
		return nil, err
	}
	l := &load{producers: 11, workers: 21, batch: 1, left: c.left}
	l.producer = func(i int) (func([][]byte) error, error) {
		return func(tasks [][]byte) error {
			var created codeqTask
			_, err := c.call(context.Background(), http.MethodPost, c.tasks(i), newCodeqTask{"bench", tasks[0]}, &created)
			return err
		}, nil
	}
	claim := map[string]any{"commands": []string{"bench"}, "leaseSeconds": 60, "waitSeconds": 10}
	l.work = func(ctx context.Context, i int, done func([]byte)) error {
		for ctx.Err() == nil {
			var task codeqTask
			if status, err := c.call(ctx, http.MethodPost, c.tasks(i)+"/claim", claim, &task); err != nil {
				return err
			} else if status == http.StatusNoContent {
				continue
			}
			result := codeqResult{Status: "COMPLETED", LeaseToken: task.LeaseToken}
			if _, err := c.call(ctx, http.MethodPost, c.tasks(i)+"/"+task.ID+"/result", result, nil); err != nil {
				return err
			}
			done(task.Payload)
		}
		return nil
	}
	return l, nil
}

// codeqBatchLoad uses the batch routes with their maximum: 100 tasks per creation, 10 per claim and completion.
func codeqBatchLoad(s setup) (*load, error) {
	c, err := startCodeq(s)
	if err != nil {
		return nil, err
	}
	l := &load{producers: 4, workers: 28, batch: 100, left: c.left}
	l.producer = func(i int) (func([][]byte) error, error) {
		return func(tasks [][]byte) error {
			batch := make([]newCodeqTask, len(tasks))
			for j, task := range tasks {
				batch[j] = newCodeqTask{"bench", task}
			}
			return c.each(context.Background(), c.tasks(i)+"/batch", map[string]any{"tasks": batch}, len(batch))
		}, nil
	}
	claim := map[string]any{"commands": []string{"bench"}, "leaseSeconds": 60, "waitSeconds": 10, "count": 10}
	l.work = func(ctx context.Context, i int, done func([]byte)) error {
		for ctx.Err() == nil {
			var claimed struct{ Tasks []codeqTask }
			if _, err := c.call(ctx, http.MethodPost, c.tasks(i)+"/claim/batch", claim, &claimed); err != nil {
				return err
			}
			if len(claimed.Tasks) == 0 {
				continue
			}
			results := make([]codeqResult, len(claimed.Tasks))
			for j, task := range claimed.Tasks {
				results[j] = codeqResult{TaskID: task.ID, Status: "COMPLETED", LeaseToken: task.LeaseToken}
			}
			if err := c.each(ctx, c.tasks(i)+"/batch/results", map[string]any{"results": results}, len(results)); err != nil {
				return err
			}
			for _, task := range claimed.Tasks {
				done(task.Payload)
			}
		}
		return nil
	}
	return l, nil
}

// codeqStreamsLoad runs `codeq bench` over gRPC streams with 100 tasks per message. At the end, the generator verifies that no acknowledged
// task is missing or was completed twice.
func codeqStreamsLoad(s setup) (*load, error) { return codeqGenerator(s, "stream", 32, 100) }

// codeqSDKLoad runs `codeq bench` through the Rust SDK, which uses the streams and a producer session. As with Redis Streams, workers
// hold up to 1,600 tasks and handle 100 at once, and about 2,000 tasks are under way.
func codeqSDKLoad(s setup) (*load, error) { return codeqGenerator(s, "sdk", 1600, 100) }

// codeqSDKSingleLoad does the same with one call of the handler for each task.
func codeqSDKSingleLoad(s setup) (*load, error) { return codeqGenerator(s, "sdk", 1600, 1) }

func codeqGenerator(s setup, workload string, clients, batch int) (*load, error) {
	c, err := startCodeq(s)
	if err != nil {
		return nil, err
	}
	run := func(length time.Duration) (*outcome, error) {
		command := exec.Command(s.codeq, "bench", "--json", "--workload", workload, "--url", strings.Join(c.urls, ","), "--duration", length.String(),
			"--connections", strconv.Itoa(clients), "--batch", strconv.Itoa(batch), "--payload", strconv.Itoa(payloadBytes))
		var out bytes.Buffer
		command.Stdout = &out
		progress, err := command.StderrPipe()
		if err != nil {
			return nil, err
		}
		began, _ := serversUse()
		if err := command.Start(); err != nil {
			return nil, err
		}
		// The generator says when the measurement is over and the verification begins.
		var servers, own time.Duration
		var mib float64
		lines := bufio.NewScanner(progress)
		for lines.Scan() {
			if own == 0 && strings.Contains(lines.Text(), "verifying") {
				servers, mib = serversUse()
				own = family(command.Process.Pid)[0].cpu
			}
		}
		if err := command.Wait(); err != nil {
			return nil, fmt.Errorf("codeq bench: %w: %s", err, out.String())
		}
		var report struct {
			CyclesPerSecond float64
			Cycles, Errors  int
			FirstError      string
			LatencyMicros   struct{ Create struct{ P50, P99 float64 } }
		}
		if err := json.Unmarshal(out.Bytes(), &report); err != nil {
			return nil, err
		}
		o := &outcome{Cycles: report.CyclesPerSecond, Tasks: report.Cycles, MiB: mib, Producers: clients, Workers: clients, Batch: batch}
		o.P50, o.P99 = report.LatencyMicros.Create.P50/1e3, report.LatencyMicros.Create.P99/1e3
		o.ServerCPU = (servers - began).Seconds() / float64(max(report.Cycles, 1)) * 1e4
		o.ClientCPU = own.Seconds() / float64(max(report.Cycles, 1)) * 1e4
		if report.Errors > 0 {
			o.Wrong = fmt.Sprintf("%d errors (%.300s)", report.Errors, report.FirstError)
		}
		return o, nil
	}
	return &load{generator: func(warmup, length time.Duration) (*outcome, error) {
		if _, err := run(max(warmup, time.Second)); err != nil {
			return nil, err
		}
		return run(length)
	}}, nil
}

// each makes a call about n tasks and fails unless each of them succeeds.
func (c *codeq) each(ctx context.Context, url string, in any, n int) error {
	var out codeqOutcomes
	if _, err := c.call(ctx, http.MethodPost, url, in, &out); err != nil {
		return err
	}
	if len(out.Results) != n {
		return fmt.Errorf("%s: %d outcomes for %d tasks", url, len(out.Results), n)
	}
	for _, r := range out.Results {
		if r.Status > 299 || r.Error != "" {
			return fmt.Errorf("%s: %d %s", url, r.Status, r.Error)
		}
	}
	return nil
}
