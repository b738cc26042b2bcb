// Package monitoring tests the alert rules with the parser and the query engine of Prometheus 3, on metrics of a real cluster.
//
// `make test-rules` runs it. It requires Go, and the path of the `codeq` binary in the variable CODEQ.
package monitoring

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/rulefmt"
	"github.com/prometheus/prometheus/model/textparse"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/util/annotations"
)

const (
	// Interval between scrapes and between evaluations of the rules: the default of Prometheus.
	interval = time.Minute
	// Time limit for the real cluster to reach a state.
	patience = time.Minute
)

var names = []string{"a", "b", "c"}

// The tokens of a producer and of Prometheus, and the provider that accepts them.
const (
	producerToken = "a-token-of-producers"
	metricsToken  = "a-token-of-prometheus"
	provider      = `{"tokens": [{"token": "` + producerToken + `", "subject": "shop", "raw": {"tenantId": "acme"}},
		{"token": "` + metricsToken + `", "subject": "metrics", "raw": {"clusterRole": "metrics"}}]}`
)

type sample struct {
	labels labels.Labels
	value  float64
}

// The samples of each node that responds.
type pages map[string][]sample

// A change of a value in scrape number `scrape` of its stage. It simulates a condition that would take long to cause.
type change func(node string, labels labels.Labels, value float64, scrape int) float64

// The metrics that Prometheus scrapes for some minutes.
type stage struct {
	minutes int
	pages   pages
	change  change
}

func TestAlerts(t *testing.T) {
	cluster := start(t)
	cluster.create(t, "mail")
	all := cluster.scrape(t, "a", "b", "c")
	cluster.kill(t, "c")
	two := cluster.scrape(t, "a", "b")
	cluster.kill(t, "b")
	one := cluster.scrape(t, "a")

	metric := func(name string, change func(labels labels.Labels, value float64, scrape int) float64) change {
		return func(_ string, labels labels.Labels, value float64, scrape int) float64 {
			if labels.Get(model.MetricNameLabel) != name {
				return value
			}
			return change(labels, value, scrape)
		}
	}
	// Adds one observation to a histogram, once or with each scrape.
	observe := func(name string, seconds float64, repeated bool) change {
		return func(_ string, labels labels.Labels, value float64, scrape int) float64 {
			part, isPart := strings.CutPrefix(labels.Get(model.MetricNameLabel), name)
			bound, err := strconv.ParseFloat(labels.Get(model.BucketLabel), 64)
			isCounted := part == "_count" || part == "_bucket" && err == nil && seconds <= bound
			switch {
			case !isPart || !isCounted:
				return value
			case repeated:
				return value + float64(scrape)
			}
			return value + 1
		}
	}
	alarm := func(kind string) change {
		return metric("codeq_alarms", func(labels labels.Labels, value float64, _ int) float64 {
			if labels.Get("kind") == kind {
				return 1
			}
			return value
		})
	}
	leaders := metric("codeq_raft_leader_changes_total", func(_ labels.Labels, value float64, scrape int) float64 {
		return value + float64(scrape/2)
	})
	refusals := metric("codeq_requests_refused_total", func(_ labels.Labels, value float64, scrape int) float64 {
		return value + float64(scrape)
	})
	// Sets a metric of the node b to 1.
	raise := func(name string) change {
		return func(node string, labels labels.Labels, value float64, _ int) float64 {
			if labels.Get(model.MetricNameLabel) == name && node == "b" {
				return 1
			}
			return value
		}
	}
	// Gives metrics of the node b these values.
	set := func(values map[string]float64) change {
		return func(node string, labels labels.Labels, value float64, _ int) float64 {
			if changed, isChanged := values[labels.Get(model.MetricNameLabel)]; isChanged && node == "b" {
				return changed
			}
			return value
		}
	}
	// The disk of the node b has 100 GB, of which 30 GB are free at first.
	filling := func(bytesPerMinute float64) change {
		return func(node string, labels labels.Labels, value float64, scrape int) float64 {
			free := 30e9 - bytesPerMinute*float64(scrape)
			return set(map[string]float64{"codeq_disk_size_bytes": 100e9, "codeq_disk_free_bytes": free})(node, labels, value, scrape)
		}
	}
	// These nodes have no certificates, and so no such series.
	withCertificate := func(days float64) pages {
		left := sample{labels.FromStrings(model.MetricNameLabel, "codeq_certificate_left_seconds", "port", "http"), days * 86_400}
		return pages{"a": all["a"], "b": append(slices.Clone(all["b"]), left), "c": all["c"]}
	}
	// The series of a queue's webhooks begins with the first delivery that has this outcome.
	withWebhook := func(outcome string) pages {
		series := labels.FromStrings(model.MetricNameLabel, "codeq_webhook_deliveries_total", "kind", "task_result", "command", "mail", "outcome", outcome)
		return pages{"a": all["a"], "b": append(slices.Clone(all["b"]), sample{series, 1}), "c": all["c"]}
	}
	failures := metric("codeq_webhook_deliveries_total", func(_ labels.Labels, value float64, scrape int) float64 {
		return value + float64(scrape)
	})
	behind := func(node string, labels labels.Labels, value float64, _ int) float64 {
		if labels.Get(model.MetricNameLabel) == "codeq_raft_applied_index" && node != "b" {
			return value + 20_000
		}
		return value
	}

	for _, test := range []struct {
		name     string
		then     stage
		expected []string
	}{
		{"nothing happens", stage{20, all, nil}, nil},
		{"one of three nodes is down", stage{10, two, nil}, []string{
			`CodeqMemberUnhealthy{job="queues", member="c"}`,
			`CodeqQuorumAtRisk{job="queues"}`,
			`CodeqTargetDown{instance="c", job="queues"}`,
		}},
		{"two of three nodes are down", stage{10, one, nil}, []string{
			`CodeqMemberUnhealthy{job="queues", member="b"}`,
			`CodeqMemberUnhealthy{job="queues", member="c"}`,
			`CodeqNoLeader{group="0", instance="a"}`,
			`CodeqQuorumAtRisk{job="queues"}`,
			`CodeqTargetDown{instance="b", job="queues"}`,
			`CodeqTargetDown{instance="c", job="queues"}`,
		}},
		{"an outage of 1 s", stage{5, all, observe("codeq_raft_outage_seconds", 1, false)}, nil},
		{"an outage of 5 s", stage{5, all, observe("codeq_raft_outage_seconds", 5, false)}, []string{
			`CodeqOutageLong{job="queues"}`,
		}},
		{"a new leader every two minutes", stage{15, all, leaders}, []string{`CodeqLeaderFlapping{job="queues"}`}},
		{"a node is behind", stage{10, all, behind}, []string{`CodeqPeerLagging{group="0", instance="b", job="queues"}`}},
		{"syncs take 0.01 s", stage{20, all, observe("codeq_wal_sync_seconds", 0.01, true)}, nil},
		{"syncs take 0.3 s", stage{20, all, observe("codeq_wal_sync_seconds", 0.3, true)}, []string{
			`CodeqSlowSync{instance="a"}`, `CodeqSlowSync{instance="b"}`, `CodeqSlowSync{instance="c"}`,
		}},
		{"requests are refused", stage{10, all, refusals}, []string{
			`CodeqRefusing{instance="a", job="queues"}`,
			`CodeqRefusing{instance="b", job="queues"}`,
			`CodeqRefusing{instance="c", job="queues"}`,
		}},
		{"a disk is full", stage{1, all, alarm("space-low")}, []string{`CodeqSpaceLow{job="queues"}`}},
		{"backups are old", stage{10, all, alarm("backup-old")}, []string{`CodeqBackupOld{job="queues"}`}},
		{"a disk hangs", stage{5, all, alarm("disk-hung")}, []string{`CodeqMemberIll{job="queues", kind="disk-hung"}`}},
		{"the time is wrong", stage{5, all, alarm("cluster-time")}, []string{`CodeqTimeWrong{job="queues"}`}},
		{"data is damaged", stage{1, all, alarm("data-damaged")}, []string{`CodeqDataDamaged{job="queues"}`}},
		{"a member was rebuilt", stage{5, all, raise("codeq_rebuilds_total")}, []string{`CodeqMemberRebuilt{instance="b"}`}},
		{"a schedule is blocked", stage{10, all, raise("codeq_schedules_blocked")}, []string{
			`CodeqScheduleBlocked{job="queues"}`,
		}},
		{"memory is low", stage{10, all, alarm("memory-low")}, []string{`CodeqMemoryLow{job="queues"}`}},
		{"memory is full", stage{2, all, alarm("memory-critical")}, []string{`CodeqMemoryFull{job="queues"}`}},
		{"a disk fills in weeks", stage{65, all, filling(1e6)}, nil},
		{"a disk fills in hours", stage{80, all, filling(200e6)}, []string{`CodeqDiskFilling{instance="b", job="queues"}`}},
		{"connections run out", stage{10, all, set(map[string]float64{"codeq_connections": 90, "codeq_connections_max": 100})}, []string{
			`CodeqConnectionsHigh{instance="b", job="queues"}`,
		}},
		{"descriptors run out", stage{10, all, set(map[string]float64{"process_open_fds": 95, "process_max_fds": 100})}, []string{
			`CodeqDescriptorsHigh{instance="b", job="queues"}`,
		}},
		{"a backlog is old", stage{10, all, set(map[string]float64{"codeq_oldest_ready_seconds": 1_000})}, []string{
			`CodeqBacklogOld{command="mail", job="queues"}`,
		}},
		{"a task has died", stage{5, all, raise("codeq_dlq_depth")}, []string{`CodeqDeadLetters{command="mail", job="queues"}`}},
		{"a dead letter is old", stage{20, all, raise("codeq_dlq_depth")}, nil},
		{"a webhook is delivered", stage{5, withWebhook("success"), nil}, nil},
		{"a webhook has failed", stage{5, withWebhook("failure"), nil}, []string{`CodeqWebhooksFailing{command="mail", job="queues"}`}},
		{"a webhook failed long ago", stage{20, withWebhook("failure"), nil}, nil},
		{"webhooks keep failing", stage{20, withWebhook("failure"), failures}, []string{`CodeqWebhooksFailing{command="mail", job="queues"}`}},
		{"a quota keeps refusing", stage{10, all, alarm("quota-reached")}, []string{`CodeqQuotaReached{job="queues"}`}},
		{"an issuer is away", stage{10, all, alarm("keys-away")}, []string{`CodeqIssuerKeysAway{job="queues"}`}},
		{"a certificate has a month left", stage{1, withCertificate(30), nil}, nil},
		{"a certificate has hours left", stage{1, withCertificate(0.5), nil}, []string{
			`CodeqCertificateExpiresToday{instance="b", job="queues", port="http"}`,
			`CodeqCertificateExpiring{instance="b", job="queues", port="http"}`,
		}},
	} {
		t.Run(test.name, func(t *testing.T) {
			firing := evaluate(t, stage{20, all, nil}, test.then)
			if !slices.Equal(firing, test.expected) {
				t.Errorf("firing: %s\nexpected: %s", strings.Join(firing, ", "), strings.Join(test.expected, ", "))
			}
		})
	}
}

// Every query of the board is valid, and shows only the selected cluster.
func TestBoard(t *testing.T) {
	text, err := os.ReadFile("../grafana-board.json")
	check(t, err)
	var board struct {
		Panels []struct{ Targets []struct{ Expr string } }
	}
	check(t, json.Unmarshal(text, &board))
	if len(board.Panels) == 0 {
		t.Fatal("the board has no panels")
	}
	isCluster := func(m *labels.Matcher) bool { return m.Name == "job" && m.Value == "$cluster" }
	for _, panel := range board.Panels {
		for _, target := range panel.Targets {
			query, err := parser.NewParser(parser.Options{}).ParseExpr(target.Expr)
			check(t, err)
			for _, matchers := range parser.ExtractSelectors(query) {
				if !slices.ContainsFunc(matchers, isCluster) {
					t.Errorf("%s mixes clusters", target.Expr)
				}
			}
		}
	}
}

// The alerts that fire at the end of the last stage, by name.
func evaluate(t *testing.T, stages ...stage) []string {
	stored := history{}
	database := &storage.MockQueryable{MockQuerier: &storage.MockQuerier{SelectMockFunction: stored.find}}
	text, err := os.ReadFile("../alerts.yaml")
	check(t, err)
	language := parser.NewParser(parser.Options{})
	groups, errs := rulefmt.Parse(text, false, model.UTF8Validation, language, nil)
	check(t, errors.Join(errs...))
	engine := promql.NewEngine(promql.EngineOpts{MaxSamples: 1_000_000, Timeout: patience, Parser: language})

	now := time.Unix(1_800_000_000, 0)
	since := map[string]time.Time{}
	var firing []string
	for _, stage := range stages {
		for scrape := range stage.minutes {
			now = now.Add(interval)
			stored.scrape(t, now, stage, scrape)
			firing = nil
			active := map[string]time.Time{}
			for _, rule := range groups.Groups[0].Rules {
				query, err := engine.NewInstantQuery(t.Context(), database, nil, rule.Expr, now)
				check(t, err)
				vector, err := query.Exec(t.Context()).Vector()
				check(t, err)
				for _, result := range vector {
					isName := func(name string) bool { return name == model.MetricNameLabel }
					alert := rule.Alert + result.Metric.DropReserved(isName).String()
					active[alert] = now
					if begun, isKnown := since[alert]; isKnown {
						active[alert] = begun
					}
					if now.Sub(active[alert]) >= time.Duration(rule.For) {
						firing = append(firing, alert)
					}
				}
				query.Close()
			}
			since = active
		}
	}
	slices.Sort(firing)
	return firing
}

// Series by their labels.
type history map[string]*series

type series struct {
	labels  labels.Labels
	samples []chunks.Sample
}

// Stores a scrape of all nodes. A series that is missing in the scrape is marked as stale.
func (h history) scrape(t *testing.T, now time.Time, stage stage, scrape int) {
	add := func(job, instance string, of labels.Labels, value float64) {
		of = labels.NewBuilder(of).Set("job", job).Set("instance", instance).Labels()
		known := h[of.String()]
		if known == nil {
			known = &series{labels: of}
			h[of.String()] = known
		}
		known.samples = append(known.samples, point{at: now.UnixMilli(), value: value})
	}
	// A target of another program, for which no alert may fire.
	add("another", "x", labels.FromStrings(model.MetricNameLabel, "up"), 0)
	isChanged := stage.change == nil
	for _, node := range names {
		samples, isUp := stage.pages[node]
		up := 0.0
		if isUp {
			up = 1
		}
		add("queues", node, labels.FromStrings(model.MetricNameLabel, "up"), up)
		for _, sample := range samples {
			value := sample.value
			if stage.change != nil {
				value = stage.change(node, sample.labels, value, scrape)
				isChanged = isChanged || value != sample.value
			}
			add("queues", node, sample.labels, value)
		}
	}
	if scrape > 2 && !isChanged {
		t.Fatal("no series of a real page has the name and the labels that this test changes")
	}
	for _, known := range h {
		if known.samples[len(known.samples)-1].T() < now.UnixMilli() {
			known.samples = append(known.samples, point{at: now.UnixMilli(), value: math.Float64frombits(value.StaleNaN)})
		}
	}
}

func (h history) find(_ bool, _ *storage.SelectHints, matchers ...*labels.Matcher) storage.SeriesSet {
	found := selection{nil}
	for _, series := range h {
		if !slices.ContainsFunc(matchers, func(m *labels.Matcher) bool { return !m.Matches(series.labels.Get(m.Name)) }) {
			found = append(found, storage.NewListSeries(series.labels, series.samples))
		}
	}
	return &found
}

// A sample with a numeric value.
type point struct {
	chunks.Sample
	at    int64
	value float64
}

func (p point) T() int64                 { return p.at }
func (p point) ST() int64                { return 0 }
func (p point) F() float64               { return p.value }
func (p point) Type() chunkenc.ValueType { return chunkenc.ValFloat }
func (p point) Copy() chunks.Sample      { return p }

// The result of a query. `Next` has advanced to the first series.
type selection []storage.Series

func (s *selection) Next() bool {
	*s = (*s)[1:]
	return len(*s) > 0
}

func (s *selection) At() storage.Series                { return (*s)[0] }
func (s *selection) Err() error                        { return nil }
func (s *selection) Warnings() annotations.Annotations { return nil }

type cluster struct {
	urls  map[string]string
	nodes map[string]*exec.Cmd
}

// Starts three nodes, which stop at the end of the test.
func start(t *testing.T) cluster {
	program := os.Getenv("CODEQ")
	if program == "" {
		t.Fatal("the variable CODEQ names no program")
	}
	addresses := map[string][2]string{}
	var list []string
	unused := free(t, 2*len(names))
	for place, name := range names {
		addresses[name] = [2]string{unused[2*place], unused[2*place+1]}
		list = append(list, name+"="+addresses[name][1])
	}
	started := cluster{map[string]string{}, map[string]*exec.Cmd{}}
	folder := t.TempDir()
	for _, name := range names {
		node := exec.Command(program, "serve", "--node-id", name, "--data-dir", filepath.Join(folder, name),
			"--http-addr", addresses[name][0], "--initial-cluster", strings.Join(list, ","),
			"--disk-low", "0", "--disk-critical", "0", "--log-level", "off")
		node.Env = append(os.Environ(), "CODEQ_AUTH_PRODUCER_PROVIDER=static", "CODEQ_AUTH_PRODUCER_CONFIG="+provider)
		node.Stderr = os.Stderr
		check(t, node.Start())
		started.urls[name] = "http://" + addresses[name][0]
		started.nodes[name] = node
		t.Cleanup(func() {
			_ = node.Process.Kill()
			_ = node.Wait()
		})
	}
	return started
}

// Returns free addresses on this machine. All listeners stay open until the end, so that the addresses differ.
func free(t *testing.T, count int) []string {
	addresses := make([]string, count)
	for place := range addresses {
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		check(t, err)
		defer listener.Close()
		addresses[place] = listener.Addr().String()
	}
	return addresses
}

// Creates a task, and waits until all nodes show it.
func (c cluster) create(t *testing.T, queue string) {
	isWaiting := func(s sample) bool { return s.labels.Get(model.MetricNameLabel) == "codeq_oldest_ready_seconds" }
	lacksIt := func(name string) bool { return !slices.ContainsFunc(c.page(t, name), isWaiting) }
	task := fmt.Sprintf(`{"command": %q, "payload": 1, "idempotencyKey": "once"}`, queue)
	for begun := time.Now(); slices.ContainsFunc(names, lacksIt); time.Sleep(100 * time.Millisecond) {
		if time.Since(begun) > patience {
			t.Fatal("the nodes do not show the task")
		}
		if answer, err := send(t, http.MethodPost, c.urls["a"]+"/v1/codeq/tasks", producerToken, task); err == nil {
			answer.Body.Close()
		}
	}
}

func (c cluster) kill(t *testing.T, name string) {
	check(t, c.nodes[name].Process.Kill())
	_ = c.nodes[name].Wait()
}

// Returns the metrics of the running nodes, after all of them have noticed which nodes are running.
func (c cluster) scrape(t *testing.T, running ...string) pages {
	hasMajority := len(running) >= 2
	expected := map[string]float64{"codeq_raft_has_leader": 0, "codeq_raft_failure_tolerance": float64(max(len(running)-2, 0))}
	if hasMajority {
		expected["codeq_raft_has_leader"] = 1
	}
	for begun := time.Now(); ; time.Sleep(100 * time.Millisecond) {
		scraped, asExpected := pages{}, true
		for _, name := range running {
			scraped[name] = c.page(t, name)
			healthy := 0
			for _, sample := range scraped[name] {
				value, isExpected := expected[sample.labels.Get(model.MetricNameLabel)]
				asExpected = asExpected && (!isExpected || value == sample.value)
				if sample.labels.Get(model.MetricNameLabel) == "codeq_member_healthy" {
					healthy += int(sample.value)
				}
			}
			asExpected = asExpected && healthy == len(running)
		}
		if asExpected {
			return scraped
		}
		if time.Since(begun) > patience {
			t.Fatalf("the nodes %v do not show that only they run: %v", running, scraped)
		}
	}
}

// Reads the metrics of a node as a scrape does.
func (c cluster) page(t *testing.T, name string) []sample {
	answer, err := send(t, http.MethodGet, c.urls[name]+"/metrics", metricsToken, "")
	if err != nil {
		// The node has not started yet.
		return nil
	}
	defer answer.Body.Close()
	text, err := io.ReadAll(answer.Body)
	check(t, err)
	reader, err := textparse.New(text, answer.Header.Get("Content-Type"), nil, textparse.ParserOptions{})
	check(t, err)
	var samples []sample
	for {
		entry, err := reader.Next()
		if errors.Is(err, io.EOF) {
			return samples
		}
		check(t, err)
		if entry == textparse.EntrySeries {
			var labels labels.Labels
			reader.Labels(&labels)
			_, _, value := reader.Series()
			samples = append(samples, sample{labels, value})
		}
	}
}

func send(t *testing.T, method, url, token, body string) (*http.Response, error) {
	request, err := http.NewRequestWithContext(t.Context(), method, url, strings.NewReader(body))
	check(t, err)
	request.Header.Set("Authorization", "Bearer "+token)
	request.Header.Set("Content-Type", "application/json")
	return http.DefaultClient.Do(request)
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(fmt.Errorf("unexpected: %w", err))
	}
}
