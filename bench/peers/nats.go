package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/synadia-io/orbit.go/jetstreamext"
)

// startNats runs the nats-server in the folder of this program. go.mod names its version.
func startNats(s setup) (string, error) {
	ports, err := freePorts(2 * s.nodes)
	if err != nil {
		return "", err
	}
	fsync := "1s" // the default is two minutes
	if s.sync {
		fsync = "always"
	}
	self, err := os.Executable()
	if err != nil {
		return "", err
	}
	var urls, routes []string
	for i := range s.nodes {
		urls = append(urls, "nats://"+local(ports[i]))
		routes = append(routes, "nats://"+local(ports[s.nodes+i]))
	}
	for i := range s.nodes {
		name := fmt.Sprintf("nats%d", i)
		config := fmt.Sprintf("server_name: %s\nlisten: %q\njetstream { store_dir: %q, sync_interval: %q }\n",
			name, local(ports[i]), filepath.Join(s.dir, name), fsync)
		if s.nodes > 1 {
			config += fmt.Sprintf("cluster { name: bench, listen: %q, routes: [%s] }\n",
				local(ports[s.nodes+i]), strings.Join(routes, ", "))
		}
		path := filepath.Join(s.dir, name+".conf")
		if err := os.WriteFile(path, []byte(config), 0o600); err != nil {
			return "", err
		}
		if _, err := launch(s.dir, name, nil, filepath.Join(filepath.Dir(self), "nats-server"), "-c", path); err != nil {
			return "", err
		}
	}
	return strings.Join(urls, ","), nil
}

// natsLoad publishes one task per acknowledgement.
func natsLoad(s setup) (*load, error) { return natsWith(s, 24, 8, 1, false) }

// natsAsyncLoad publishes asynchronously, as the manual of NATS recommends for throughput, with 100 tasks in flight per producer. A
// single server syncs each task separately.
func natsAsyncLoad(s setup) (*load, error) { return natsWith(s, 16, 16, 100, false) }

// natsBatchLoad publishes atomic batches, which need one fsync each (since version 2.12, with the vendor's client for batches).
func natsBatchLoad(s setup) (*load, error) { return natsWith(s, 4, 28, 100, true) }

func natsWith(s setup, producers, workers, batch int, atomic bool) (*load, error) {
	urls, err := startNats(s)
	if err != nil {
		return nil, err
	}
	connect := func() (*nats.Conn, jetstream.JetStream, error) {
		// The default pause of two seconds would count as the time of a restart.
		conn, err := nats.Connect(urls, nats.MaxReconnects(-1), nats.ReconnectWait(20*time.Millisecond), nats.ReconnectJitter(0, 0))
		if err != nil {
			return nil, nil, err
		}
		js, err := jetstream.New(conn, jetstream.WithPublishAsyncMaxPending(2*batch))
		return conn, js, err
	}
	var stream jetstream.Stream
	err = ready(func() error {
		conn, js, err := connect()
		if err != nil {
			return err
		}
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		defer cancel()
		stream, err = js.CreateStream(ctx, jetstream.StreamConfig{Name: "bench", Subjects: []string{"bench"},
			Retention: jetstream.WorkQueuePolicy, Storage: jetstream.FileStorage, Replicas: s.nodes, AllowAtomicPublish: atomic})
		if err != nil {
			conn.Close()
			return err
		}
		atEnd = append(atEnd, conn.Close)
		_, err = stream.CreateConsumer(ctx, jetstream.ConsumerConfig{Durable: "workers", AckPolicy: jetstream.AckExplicitPolicy})
		return err
	})
	if err != nil {
		return nil, err
	}

	l := &load{producers: producers, workers: workers, batch: batch}
	l.producer = func(int) (func([][]byte) error, error) {
		conn, js, err := connect()
		if err == nil {
			atEnd = append(atEnd, conn.Close) // before the server stops, which the client would report
		}
		return func(tasks [][]byte) error {
			if len(tasks) == 1 {
				_, err := js.Publish(context.Background(), "bench", tasks[0])
				return err
			}
			if atomic {
				batch := make([]*nats.Msg, len(tasks))
				for i, task := range tasks {
					batch[i] = &nats.Msg{Subject: "bench", Data: task}
				}
				_, err := jetstreamext.PublishMsgBatch(context.Background(), js, batch)
				return err
			}
			under := make([]jetstream.PubAckFuture, len(tasks))
			for i, task := range tasks {
				if under[i], err = js.PublishAsync("bench", task); err != nil {
					return err
				}
			}
			for _, future := range under {
				select {
				case <-future.Ok():
				case err := <-future.Err():
					return err
				}
			}
			return nil
		}, err
	}
	// A pull consumer with a callback prefetches 500 tasks by default. Acknowledgements have no reply. The server allows 1,000
	// unacknowledged tasks by default, so at most these are counted too early. A higher limit was not faster.
	l.work = func(ctx context.Context, _ int, done func([]byte)) error {
		conn, js, err := connect()
		if err != nil {
			return err
		}
		defer conn.Close()
		consumer, err := js.Consumer(ctx, "bench", "workers")
		if err != nil {
			return err
		}
		consuming, err := consumer.Consume(func(m jetstream.Msg) {
			if m.Ack() == nil {
				done(m.Data())
			}
		})
		if err != nil {
			return err
		}
		<-ctx.Done()
		consuming.Stop()
		return conn.Flush()
	}
	l.left = func() (int, error) {
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		defer cancel()
		info, err := stream.Info(ctx)
		if err != nil {
			return 0, err
		}
		return int(info.State.Msgs), nil
	}
	return l, nil
}
