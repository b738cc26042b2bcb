package codeqtest

import (
	"regexp"
	"strconv"
)

var sessionKey = regexp.MustCompile(`^codeq-session:([0-9a-f]{32}):([0-9]{1,16}):([0-9]{1,16})$`)

// A session contains the tasks of a producer session, from the lowest sequence number that is not settled.
type session struct {
	floor uint64
	tasks map[uint64]*task
}

// lookUpKey returns the task to which a key of new is bound, and a function that binds its keys to new. isSettled says
// that new is a late duplicate in a producer session. The caller holds the mutex.
//
// A repeat in a session loses its mode, so it is answered like a repeat without one.
func (s *Server) lookUpKey(new *task) (first *task, bind func(), isSettled bool) {
	additional := sessionKey.FindStringSubmatch(new.SessionKey)
	new.SessionKey = ""
	if new.Key == "" {
		return nil, func() {}, false
	}
	if parts := sessionKey.FindStringSubmatch(new.Key); parts != nil && new.KeyMode == "" {
		new.Key = ""
		return s.lookUpSequence(new, parts)
	}
	key := new.Queue + " " + new.Key
	if additional == nil || new.KeyMode == "" || new.KeyMode == "window" {
		return s.keys[key], func() { s.keys[key] = new }, false
	}
	repeated, bindSequence, isSettled := s.lookUpSequence(new, additional)
	if repeated != nil || isSettled {
		new.KeyMode = ""
		return repeated, nil, isSettled
	}
	return s.keys[key], func() { bindSequence(); s.keys[key] = new }, false
}

// lookUpSequence is lookUpKey for the parts of a session key.
func (s *Server) lookUpSequence(new *task, parts []string) (first *task, bind func(), isSettled bool) {
	// The pattern admits only numbers that fit.
	sequence, _ := strconv.ParseUint(parts[2], 10, 64)
	floor, _ := strconv.ParseUint(parts[3], 10, 64)
	known := s.sessions[parts[1]]
	if known == nil {
		known = &session{tasks: map[uint64]*task{}}
		s.sessions[parts[1]] = known
	}
	known.floor = max(known.floor, floor)
	return known.tasks[sequence], func() { known.tasks[sequence] = new }, sequence < known.floor
}

// isHeldBack reports whether t waits for an earlier debounced task with its key. The caller holds the mutex.
func (t *task) isHeldBack() bool {
	for t.follows != nil && t.follows.State.HasEnded() {
		t.follows = t.follows.follows
	}
	return t.follows != nil
}
