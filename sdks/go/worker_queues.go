package codeq

import (
	"slices"
	"sync"
)

// queueCounts contains the number of workers for each queue.
type queueCounts struct {
	mutex  sync.Mutex
	counts map[string]int
}

// add changes the number of workers for each of queues.
func (q *queueCounts) add(queues []string, workers int) {
	q.mutex.Lock()
	defer q.mutex.Unlock()
	if q.counts == nil {
		q.counts = map[string]int{}
	}
	for _, queue := range queues {
		if q.counts[queue] += workers; q.counts[queue] == 0 {
			delete(q.counts, queue)
		}
	}
}

// WorkerQueues returns the queues of the workers in this process that have the endpoints of the client, in alphabetical
// order. A worker counts from its creation until it has stopped. A test server waits for these queues before it
// advances its clock.
func (c *Client) WorkerQueues() []string {
	workers := &c.cluster.workers
	workers.mutex.Lock()
	defer workers.mutex.Unlock()
	var queues []string
	for queue := range workers.counts {
		queues = append(queues, queue)
	}
	slices.Sort(queues)
	return queues
}
