package codeq

import (
	"math/rand/v2"
	"strings"
	"testing"
	"unicode/utf8"
)

// TestLogBuffer compares the parts with the whole log, for random lines and times of sending.
func TestLogBuffer(t *testing.T) {
	for seed := range uint64(200) {
		random := rand.New(rand.NewPCG(seed, 0))
		var buffer logBuffer
		whole, sent := "", int64(0)
		for range 12 {
			line := strings.Repeat([]string{"a", "é", "€", "😀"}[random.IntN(4)], random.IntN(1<<random.IntN(14))) + "\n"
			buffer.add(line)
			if whole += line; random.IntN(3) > 0 {
				continue
			}
			for _, part := range buffer.partsFrom(sent) {
				if !utf8.ValidString(part.text) || len(part.text) > logHeadBytes+logTailBytes || !strings.HasPrefix(whole[part.offset:], part.text) {
					t.Fatalf("seed %d: the %d bytes at offset %d are no valid part of the log", seed, len(part.text), part.offset)
				}
				isInMiddle := sent > logHeadBytes-utf8.UTFMax && len(part.text) > logTailBytes-utf8.UTFMax
				if part.offset < sent || part.offset > sent && !isInMiddle {
					t.Fatalf("seed %d: after offset %d follow %d bytes at %d", seed, sent, len(part.text), part.offset)
				}
				sent = part.offset + int64(len(part.text))
			}
			if sent != int64(len(whole)) || len(buffer.head) > logHeadBytes || len(buffer.tail) > logTailBytes {
				t.Fatalf("seed %d: %d of %d bytes are sent, %d and %d kept", seed, sent, len(whole), len(buffer.head), len(buffer.tail))
			}
		}
	}
}
