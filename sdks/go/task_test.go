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

func TestServerInMemoryRefusesSchedulesAndLists(t *testing.T) {
	ctx, client, task := context.Background(), codeqtest.NewServer().Client(), codeq.NewTask{Queue: "a"}
	_, schedule := client.SetSchedule(ctx, codeq.NewSchedule{Name: "daily", Cron: "0 8 * * *", Task: task})
	_, batches := client.Batches(ctx, codeq.BatchFilter{}, codeq.Paging{})
	for _, err := range []error{schedule, batches} {
		expect(t, fmt.Sprint(err), errors.Is(err, codeq.Code("route_not_found")) && strings.Contains(err.Error(), "codeq dev"), true)
	}
}
