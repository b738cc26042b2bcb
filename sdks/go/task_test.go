package codeq_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"codeq"
	"codeq/codeqtest"
)

func TestResultsWithoutAType(t *testing.T) {
	for stored, expected := range map[string]string{
		`{"value":7}`:       "map[value:7] 7",
		`{"value":7,"a":1}`: "map[a:1 value:7] map[a:1 value:7]",
		`{}`:                "<nil> <nil>",
	} {
		task := codeq.Task{Result: []byte(stored)}
		var object any
		expect(t, "error", task.DecodeResult(&object), nil)
		expect(t, stored, fmt.Sprintf("%v %v", object, must(task.ResultValue())), expected)
	}
}

func TestServerInMemoryRefusesLists(t *testing.T) {
	_, err := codeqtest.NewServer().Client().Batches(context.Background(), codeq.BatchFilter{}, codeq.Paging{})
	expect(t, fmt.Sprint(err), errors.Is(err, codeq.Code("route_not_found")), true)
	expect(t, fmt.Sprint(err), strings.Contains(err.Error(), "codeq dev"), true)
}
