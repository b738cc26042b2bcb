package codeq

import (
	"crypto/rand"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"sync"
	"time"
)

const (
	// randomBits is the length of the random part of a sequence number, which follows the count of its creation. A copy
	// of the process, as from a memory snapshot, has the same session and counts, but draws other bits.
	randomBits = 32
	// countLimit keeps sequence numbers below 2⁵³.
	countLimit = 1 << (53 - randomBits)
)

// A producer makes the keys of debounced tasks, and of the tasks for which the program names none. Each key contains a
// session, the task's sequence number and the lowest one that is not settled, so the server can forget the keys below it.
type producer struct {
	mutex   sync.Mutex
	current *session
}

type session struct {
	id string
	// next is the count of the next task, and floor the lowest one that is not settled.
	next, floor uint64
	unsettled   map[uint64]struct{}
}

// A sessionKey is the idempotency key of one creation.
type sessionKey struct {
	text    string
	session *session
	count   uint64
}

// begin returns the key for a creation that is about to be sent. The caller passes it to end.
func (p *producer) begin() sessionKey {
	random := uint64(binary.BigEndian.Uint32(randomBytes(randomBits / 8)))
	p.mutex.Lock()
	defer p.mutex.Unlock()
	if p.current == nil || p.current.next == countLimit {
		id := fmt.Sprintf("%012x%s", time.Now().UnixMilli(), randomHex(10))
		p.current = &session{id: id, next: 1, floor: 1, unsettled: map[uint64]struct{}{}}
	}
	session, count := p.current, p.current.next
	session.next++
	session.unsettled[count] = struct{}{}
	text := fmt.Sprintf("codeq-session:%s:%d:%d", session.id, count<<randomBits|random, session.floor<<randomBits)
	return sessionKey{text, session, count}
}

// end records that the client will not send a key again. If it is not settled, as after an unknown outcome, later
// tasks use a new session, because the server would have to keep all keys after it.
func (p *producer) end(key sessionKey, isSettled bool) {
	p.mutex.Lock()
	defer p.mutex.Unlock()
	session := key.session
	if !isSettled {
		if p.current == session {
			p.current = nil
		}
		return
	}
	delete(session.unsettled, key.count)
	for ; session.floor < session.next; session.floor++ {
		if _, isUnsettled := session.unsettled[session.floor]; isUnsettled {
			break
		}
	}
}

// randomHex returns count random bytes as hexadecimal digits.
func randomHex(count int) string { return hex.EncodeToString(randomBytes(count)) }

func randomBytes(count int) []byte {
	bits := make([]byte, count)
	if _, err := rand.Read(bits); err != nil {
		panic("codeq: the operating system provides no random numbers: " + err.Error())
	}
	return bits
}
