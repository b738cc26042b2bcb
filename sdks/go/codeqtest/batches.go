package codeqtest

import (
	"cmp"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"codeq"
)

// The states of a member that has not ended.
const (
	waiting codeq.State = "WAITING"
	active  codeq.State = "ACTIVE"
)

type batch struct {
	id, parentID, name string
	labels             map[string]string
	isSealed           bool
	members            []*member
	named              map[string]*member
	// callbacks contains the callback tasks that have not started.
	callbacks map[string]*task
	called    []codeq.BatchCallback
}

// A member is a task of a batch, or a child batch.
type member struct {
	name string
	// task has no id while it waits. It is nil for a child batch.
	task         *task
	child        *batch
	dependsOn    []dependency
	dependsOnAll bool
	ifFailed     codeq.FailureRule
	// isFinal says that the member has dependsOnAll, or depends on such a member.
	isFinal bool
	// parent is the number of the member that has added this one, or nil.
	parent *int
}

type dependency struct {
	on       *member
	ifFailed codeq.FailureRule
}

func (m *member) state() codeq.State {
	switch {
	case m.child != nil:
		ends := map[codeq.BatchState]codeq.State{codeq.BatchSucceeded: codeq.Completed, codeq.BatchFailed: codeq.Failed}
		return cmp.Or(ends[m.child.state()], active)
	case m.task.State == waiting || m.task.State.HasEnded():
		return m.task.State
	}
	return active
}

func (b *batch) counts() map[codeq.State]int {
	counts := map[codeq.State]int{}
	for _, member := range b.members {
		counts[member.state()]++
	}
	return counts
}

func (b *batch) state() codeq.BatchState {
	switch counts := b.counts(); {
	case !b.isSealed:
		return codeq.BatchOpen
	case counts[codeq.Completed] == len(b.members):
		return codeq.BatchSucceeded
	case counts[active] > 0:
		return codeq.BatchRunning
	}
	return codeq.BatchFailed
}

func (b *batch) answer() object {
	counts := object{}
	for state, count := range b.counts() {
		counts[strings.ToLower(string(state))] = count
	}
	return object{
		"batchId": b.id, "parentId": b.parentID, "name": b.name, "labels": b.labels, "state": b.state(), "sealed": b.isSealed,
		"counts": counts, "called": slices.Clone(b.called),
	}
}

// next returns the state that a waiting member should have now: waiting, active or cancelled.
func (b *batch) next(m *member) codeq.State {
	next, dependencies := active, slices.Clone(m.dependsOn)
	if m.dependsOnAll {
		if !b.isSealed {
			next = waiting
		}
		for _, other := range b.members {
			if !other.isFinal {
				dependencies = append(dependencies, dependency{other, m.ifFailed})
			}
		}
	}
	for _, dependency := range dependencies {
		switch state := dependency.on.state(); {
		case state == codeq.Completed || state.HasEnded() && dependency.ifFailed == codeq.RunAnyway:
		case state.HasEnded() && dependency.ifFailed == codeq.CancelDependent:
			return codeq.Cancelled
		default:
			next = waiting
		}
	}
	return next
}

// advance starts or cancels the tasks of a batch that need not wait any longer. The caller holds the mutex.
func (s *Server) advance(b *batch) {
	// A final member can precede those for which it waits.
	for _, isFinal := range []bool{false, true} {
		for _, m := range b.members {
			if m.isFinal != isFinal || m.state() != waiting {
				continue
			}
			if m.task.State = b.next(m); m.task.State == active {
				s.startMember(b, m)
			}
		}
	}
	counts, state := b.counts(), b.state()
	isDue := map[string]bool{
		"died":      counts[codeq.Failed]+counts[codeq.Dead] > 0,
		"ended":     state == codeq.BatchSucceeded || state == codeq.BatchFailed,
		"succeeded": state == codeq.BatchSucceeded,
	}
	for _, when := range []string{"died", "ended", "succeeded"} {
		if callback := b.callbacks[when]; callback != nil && isDue[when] {
			delete(b.callbacks, when)
			callback.BatchID = b.id
			s.store(callback)
			b.called = append(b.called, codeq.BatchCallback{When: when, TaskID: callback.ID})
		}
	}
}

func (s *Server) startMember(b *batch, m *member) {
	for _, dependency := range m.dependsOn {
		on := dependency.on
		m.task.DependsOn = append(m.task.DependsOn, object{
			"name": on.name, "taskId": on.task.ID, "state": on.state(), "result": on.task.result, "error": on.task.Error,
		})
	}
	m.task.BatchID, m.task.batch = b.id, b
	s.store(m.task)
}

func (s *Server) batch(id string) *batch {
	for _, found := range s.batches {
		if found.id == id {
			return found
		}
	}
	return nil
}

func noBatch(request *http.Request) (int, any) {
	return refuse(404, "batch_not_found", fmt.Sprintf("there is no batch %s", request.PathValue("id")))
}

func (s *Server) findBatch(request *http.Request) (int, any) {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	if found := s.batch(request.PathValue("id")); found != nil {
		return http.StatusOK, found.answer()
	}
	return noBatch(request)
}

func (s *Server) batchResults(request *http.Request) (int, any) {
	if request.URL.Query().Has("include") {
		s.warn("ResultOptions")
	}
	s.mutex.Lock()
	defer s.mutex.Unlock()
	found := s.batch(request.PathValue("id"))
	if found == nil {
		return noBatch(request)
	}
	results, queues := []object{}, request.URL.Query()["command"]
	for number, m := range found.members {
		isSelected := queues == nil || m.task != nil && slices.Contains(queues, m.task.Queue)
		if !isSelected || m.isFinal || !m.state().HasEnded() {
			continue
		}
		result := object{"number": number, "name": m.name, "state": m.state(), "parent": m.parent}
		if m.child != nil {
			result["childBatchId"] = m.child.id
		} else {
			result["taskId"], result["command"], result["error"] = m.task.ID, m.task.Queue, m.task.Error
			if m.task.result != nil {
				result["result"] = m.task.result
			}
		}
		results = append(results, result)
	}
	return http.StatusOK, object{"results": results}
}
