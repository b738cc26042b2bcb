package codeq

import (
	"crypto/rand"
	"encoding/hex"
	"fmt"
	"sync"
	"time"
)

// A producer makes the idempotency keys of the tasks for which the program names none. Each key contains a session, the
// task's sequence number and the lowest one that is not settled, so the server can forget the keys below it.
type producer struct {
	mutex   sync.Mutex
	current *session
}

type session struct {
	id string
	// next is the sequence number of the next task, and floor the lowest one that is not settled.
	next, floor uint64
	unsettled   map[uint64]struct{}
}

// A sessionKey is the idempotency key of one creation.
type sessionKey struct {
	text     string
	session  *session
	sequence uint64
}

// begin returns the key for a creation that is about to be sent. The caller passes it to end.
func (p *producer) begin() sessionKey {
	p.mutex.Lock()
	defer p.mutex.Unlock()
	if p.current == nil {
		id := fmt.Sprintf("%012x%s", time.Now().UnixMilli(), randomHex(10))
		p.current = &session{id: id, next: 1, floor: 1, unsettled: map[uint64]struct{}{}}
	}
	session, sequence := p.current, p.current.next
	session.next++
	session.unsettled[sequence] = struct{}{}
	return sessionKey{fmt.Sprintf("codeq-session:%s:%d:%d", session.id, sequence, session.floor), session, sequence}
}

// end records that the client will not send a key again. If the outcome is unknown, the key is never settled. Later
// tasks then use a new session, because the server would have to keep all keys after it.
func (p *producer) end(key sessionKey, isKnown bool) {
	p.mutex.Lock()
	defer p.mutex.Unlock()
	session := key.session
	if !isKnown {
		if p.current == session {
			p.current = nil
		}
		return
	}
	delete(session.unsettled, key.sequence)
	for ; session.floor < session.next; session.floor++ {
		if _, isUnsettled := session.unsettled[session.floor]; isUnsettled {
			break
		}
	}
}

// randomHex returns count random bytes as hexadecimal digits.
func randomHex(count int) string {
	bits := make([]byte, count)
	if _, err := rand.Read(bits); err != nil {
		panic("codeq: the operating system provides no random numbers: " + err.Error())
	}
	return hex.EncodeToString(bits)
}
