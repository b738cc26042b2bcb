package codeqtest

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strconv"

	"codeq"
)

type newBatch struct {
	Name      string
	Labels    map[string]string
	Tasks     []json.RawMessage
	Callbacks map[string]*task
	Open      bool
}

type newMember struct {
	task
	Name         string            `json:"name"`
	DependsOn    []newDependency   `json:"dependsOn"`
	DependsOnAll bool              `json:"dependsOnAll"`
	IfFailed     codeq.FailureRule `json:"ifFailed"`
}

type newDependency struct {
	Name     string
	IfFailed codeq.FailureRule
}

// UnmarshalJSON accepts a name or an object.
func (d *newDependency) UnmarshalJSON(text []byte) error {
	type plain newDependency
	if json.Unmarshal(text, &d.Name) == nil {
		return nil
	}
	return json.Unmarshal(text, (*plain)(d))
}

// add adds all tasks, or none if it returns a refusal. parent is the number of the member that adds them, or nil.
func (b *batch) add(tasks []json.RawMessage, parent *int) (status int, refusal any) {
	members, named := slices.Clip(b.members), maps.Clone(b.named)
	for place, text := range tasks {
		var new newMember
		// The client wrote the body itself.
		_ = json.Unmarshal(text, &new)
		if fault := new.checkInBatch(); fault != nil {
			return fault.refusal(fmt.Sprintf("tasks[%d].", place))
		}
		new.State = waiting
		m := &member{
			name: new.Name, task: &new.task, dependsOnAll: new.DependsOnAll, ifFailed: new.IfFailed, isFinal: new.DependsOnAll, parent: parent,
		}
		for _, wanted := range new.DependsOn {
			on := named[wanted.Name]
			if on == nil {
				return refuse(400, "invalid_dependency", fmt.Sprintf("no earlier task has the name %q", wanted.Name))
			}
			m.dependsOn = append(m.dependsOn, dependency{on, cmp.Or(wanted.IfFailed, new.IfFailed)})
			m.isFinal = m.isFinal || on.isFinal
		}
		if named[new.Name] != nil {
			return refuse(400, "invalid_dependency", fmt.Sprintf("two tasks have the name %q", new.Name))
		} else if new.Name != "" {
			named[new.Name] = m
		}
		members = append(members, m)
	}
	b.members, b.named = members, named
	return 0, nil
}

// addBatch stores a batch, unless it returns a refusal. The caller holds the mutex.
func (s *Server) addBatch(new newBatch) (created *batch, status int, refusal any) {
	if fault := checkLabels(new.Labels); fault != nil {
		status, refusal = fault.refusal("")
		return nil, status, refusal
	}
	for when, callback := range new.Callbacks {
		if fault := callback.checkInBatch(); fault != nil {
			status, refusal = fault.refusal("callbacks." + when + ".")
			return nil, status, refusal
		}
	}
	created = &batch{
		id: "batch-" + strconv.Itoa(len(s.batches)+1), name: new.Name, labels: new.Labels, isSealed: !new.Open,
		callbacks: new.Callbacks, named: map[string]*member{},
	}
	if status, refusal = created.add(new.Tasks, nil); refusal == nil {
		s.batches = append(s.batches, created)
	}
	return created, status, refusal
}

// once calls change unless an earlier request with the same key has succeeded. It answers with the changed batch.
func (s *Server) once(key string, change func() (changed *batch, status int, refusal any)) (int, any) {
	if s.applied[key] == nil {
		changed, status, refusal := change()
		if refusal != nil {
			return status, refusal
		}
		s.applied[key] = changed
		s.change()
	}
	return http.StatusOK, s.applied[key].answer()
}

// requestKey returns a text that is the same for all repetitions of a producer's request.
func requestKey(request *http.Request) string {
	return request.URL.Path + " " + request.Header.Get("Idempotency-Key")
}

func (s *Server) createBatch(request *http.Request) (int, any) {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	return s.once(requestKey(request), func() (*batch, int, any) { return s.addBatch(read[newBatch](request)) })
}

func (s *Server) addToBatch(request *http.Request) (int, any) {
	body := read[struct {
		Tasks []json.RawMessage
		Seal  bool
	}](request)
	s.mutex.Lock()
	defer s.mutex.Unlock()
	found := s.batch(request.PathValue("id"))
	if found == nil {
		return noBatch(request)
	}
	return s.once(requestKey(request), func() (_ *batch, status int, refusal any) {
		if found.isSealed && len(body.Tasks) > 0 {
			status, refusal = refuse(409, "batch_sealed", "the batch is sealed")
		} else if status, refusal = found.add(body.Tasks, nil); refusal == nil && body.Seal {
			found.isSealed = true
		}
		return found, status, refusal
	})
}

type children struct {
	LeaseToken, Key, BatchKey string
	Tasks                     []json.RawMessage
	Batch                     *newBatch
}

// identity returns a text that is the same for requests with the same key, or with the same content in any order.
func (c children) identity() string {
	if c.Key != "" {
		return "key " + c.Key
	}
	var rest newBatch
	if c.Batch != nil {
		rest = *c.Batch
		c.Tasks, rest.Tasks = rest.Tasks, nil
	}
	tasks := slices.Clone(c.Tasks)
	slices.SortFunc(tasks, slices.Compare)
	// All values were parsed from JSON.
	text, _ := json.Marshal([]any{c.Batch != nil, c.BatchKey, rest, tasks})
	return string(text)
}

func (s *Server) addChildren(request *http.Request) (int, any) {
	body := read[children](request)
	s.mutex.Lock()
	defer s.mutex.Unlock()
	parent := s.leased(request.PathValue("id"), body.LeaseToken)
	switch {
	case parent == nil:
		return http.StatusConflict, lost()
	case parent.BatchID == "":
		return refuse(409, "not_in_batch", "the task belongs to no batch")
	case parent.batch == nil:
		return refuse(409, "batch_sealed", "a callback task cannot add to its batch")
	}
	return s.once(parent.ID+" "+body.identity(), func() (*batch, int, any) {
		if parent.Attempts > 1 {
			s.warn("the recognition of single children in a retry")
		}
		number := slices.IndexFunc(parent.batch.members, func(m *member) bool { return m.task == parent })
		if body.Batch == nil {
			status, refusal := parent.batch.add(body.Tasks, &number)
			return parent.batch, status, refusal
		}
		child, status, refusal := s.addBatch(*body.Batch)
		if refusal == nil {
			child.parentID = parent.BatchID
			parent.batch.members = append(parent.batch.members, &member{child: child, parent: &number})
		}
		return child, status, refusal
	})
}
