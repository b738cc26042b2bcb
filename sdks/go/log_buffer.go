package codeq

import "unicode/utf8"

// The server keeps this much of the beginning and the end of an attempt's log. Together they fit into one request.
const logHeadBytes, logTailBytes = 4 << 10, 12 << 10

// A logBuffer contains the beginning and the end of a log, and counts the bytes between them.
type logBuffer struct {
	// head ends with a whole character. tail can begin within one.
	head, tail []byte
	total      int64
}

// A logPart is a text with the number of bytes that the attempt has logged before it.
type logPart struct {
	text   string
	offset int64
}

// add appends valid UTF-8.
func (b *logBuffer) add(text string) {
	taken := 0
	if b.total == int64(len(b.head)) {
		taken = min(len(text), logHeadBytes-len(b.head))
		for taken < len(text) && !utf8.RuneStart(text[taken]) {
			taken--
		}
		b.head = append(b.head, text[:taken]...)
	}
	b.tail = append(b.tail, text[max(taken, len(text)-logTailBytes):]...)
	b.tail = b.tail[max(len(b.tail)-logTailBytes, 0):]
	b.total += int64(len(text))
}

// partsFrom returns what the buffer has from an offset on: two parts if bytes are missing between them.
func (b *logBuffer) partsFrom(offset int64) (parts []logPart) {
	tail := b.tail[int64(len(b.tail))-min(int64(len(b.tail)), b.total-offset):]
	for len(tail) > 0 && !utf8.RuneStart(tail[0]) {
		tail = tail[1:]
	}
	tailOffset, headEnd := b.total-int64(len(tail)), int64(len(b.head))
	if offset < headEnd {
		if tailOffset == headEnd {
			return []logPart{{string(b.head[offset:]) + string(tail), offset}}
		}
		parts = append(parts, logPart{string(b.head[offset:]), offset})
	}
	if len(tail) > 0 {
		parts = append(parts, logPart{string(tail), tailOffset})
	}
	return parts
}
