package codeq

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
)

// A content is the digest of a task.
type content [12]byte

// occurrences numbers the equal children of an attempt, so that the server does not take those of several requests for
// one. It keeps a digest of each child, so the limit of a batch bounds its size.
type occurrences struct {
	mutex  sync.Mutex
	counts map[content]int
	// before contains for each list how often earlier ones had its contents, or nil if the list has no numbers.
	before map[string]map[content]int
	// isNeeded is false while all lists are short and have no keys. The server then keeps equal tasks apart itself, and
	// the requests keep the bytes whose digest stored batches have recorded.
	isNeeded bool
}

// number returns the occurrence of each task of a list, or nil if it needs none. A repeated list gets the same numbers.
func (o *occurrences) number(texts []json.RawMessage, isNeeded bool) (numbers []int) {
	sorted, contents := slices.Clone(texts), make([]content, len(texts))
	slices.SortFunc(sorted, slices.Compare)
	list := digest(sorted)
	for place, text := range texts {
		contents[place] = contentOf(text)
	}
	counts := maps.Clone(o.count(list, contents, isNeeded))
	if counts == nil {
		return nil
	}
	for _, each := range contents {
		numbers = append(numbers, counts[each])
		counts[each]++
	}
	return numbers
}

func (o *occurrences) count(list string, contents []content, isNeeded bool) map[content]int {
	o.mutex.Lock()
	defer o.mutex.Unlock()
	before, isRepeated := o.before[list]
	if isRepeated {
		return before
	}
	if o.counts == nil {
		o.counts, o.before = map[content]int{}, map[string]map[content]int{}
	}
	if o.isNeeded = o.isNeeded || isNeeded; o.isNeeded {
		before = map[content]int{}
		for _, each := range contents {
			if count := o.counts[each]; count > 0 {
				before[each] = count
			}
		}
	}
	for _, each := range contents {
		o.counts[each]++
	}
	o.before[list] = before
	return before
}

func withOccurrence(task json.RawMessage, number int) json.RawMessage {
	return fmt.Appendf(nil, `{"occurrence":%d,%s`, number, task[1:])
}

// contentOf ignores what the server ignores: the order of members, and the notation of texts and numbers.
func contentOf(task json.RawMessage) content {
	decoder := json.NewDecoder(bytes.NewReader(task))
	decoder.UseNumber()
	var value any
	// The SDK has written the task, so both conversions succeed.
	_ = decoder.Decode(&value)
	text, _ := json.Marshal(withPlainNumbers(value))
	sum := sha256.Sum256(text)
	return content(sum[:])
}

func withPlainNumbers(value any) any {
	switch value := value.(type) {
	case []any:
		for place, item := range value {
			value[place] = withPlainNumbers(item)
		}
	case map[string]any:
		for name, member := range value {
			value[name] = withPlainNumbers(member)
		}
	case json.Number:
		// Integers keep all their digits.
		if number, err := value.Float64(); number == 0 {
			return 0
		} else if err == nil && strings.ContainsAny(string(value), ".eE") {
			return json.Number(strconv.FormatFloat(number, 'f', -1, 64))
		}
	}
	return value
}
