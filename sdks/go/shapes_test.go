package codeq

import (
	"cmp"
	"context"
	"os"
	"path"
	"reflect"
	"slices"
	"strings"
	"testing"
)

// shapes contains the types with their schemas in the OpenAPI document, and the members that the SDK omits.
var shapes = []struct {
	value            any
	schemas, omitted string
}{
	{Actor{}, "Actor", `kind workerId`},
	{Artifact{}, "Artifact", ``},
	{AttemptLog{}, "AttemptLog", `position`},
	{Batch{}, "Batch", `updatedAt`},
	{BatchCallback{}, "BatchCallback", ``},
	{BatchCallbackState{}, "BatchCallbackState", ``},
	{BatchCounts{}, "BatchCounts", ``},
	{BatchHold{}, "BatchHold", ``},
	{BatchMember{}, "BatchMember", `payload payloadOmitted`},
	{BatchResult{}, "BatchResult", ``},
	{Change{}, "HistoryEntry", `count delayMs errorStack errorType leaseMs position`},
	{Changes{}, "Edit", `delaySeconds`},
	{DeadLetterGroup{}, "DeadGroup", `errorSummary errorType tenantId`},
	{DeadLetterGroups{}, "DeadGroups", `warnings`},
	{Declaration{}, "ScheduleDeclaration", `warnings`},
	{Delivery{}, "Callback", `warnings webhookId`},
	{Dependency{}, "Dependency", ``},
	{ErrorVariant{}, "ErrorVariant", ``},
	{Event{}, "TaskEvent", `actor count delayMs errorStack errorType from leaseMs position tenantId to type`},
	{NewArtifact{}, "NewArtifact", ``},
	{Operation{}, "Operation", `commands estimatedTotal finishedAt request sampleIds startedAt startedBy tenantId updatedAt`},
	{OperationHold{}, "OperationHold", ``},
	{Policy{}, "TopicPolicy", ``},
	{PolicyBackoff{}, "TopicBackoff", ``},
	{PolicyLease{}, "TopicLease", ``},
	{PolicyLimits{}, "TopicLimits", ``},
	{PolicyRetention{}, "TopicRetention", ``},
	{Queue{}, "Queue", `cancelledTotal claimedTotal deadTotal expiredTotal inPerSecond nextDueAt outPerSecond
		pausedBy readyAges readyAgesEstimated readyByPriority retrying series shard tenantId updatedAt waiters
		warnings`},
	{QueuePolicy{}, "Topic", `createdAt tenantId topicId updatedAt`},
	{Quota{}, "TenantQuota", `warnings`},
	{QuotaUsage{}, "QuotaUsage", `warnings`},
	{Schedule{}, "Schedule", `blocked countsFromStart createdAt lastSkipped task updatedAt version`},
	{ScheduleRun{}, "LastRun NextRun", `local`},
	{ShardUsage{}, "ShardUsage", ``},
	{Task{}, "Task ResultRecord", `attempt completedAt deadLetterTopic errorSummary idempotencyMode
		lastKnownLocation leaseUntil payloadBytes payloadEncoding payloadPreview resultKey retry status taskId
		tenantId updatedAt`},
	{TaskLogs{}, "TaskLogs", `warnings`},
	{TenantLimits{}, "TenantLimits", `warnings`},
	{WaitingFor{}, "Waiting", ``},
	{Warning{}, "Warning", ``},
	{WorkerInfo{}, "Worker", `instances lastExtendAt nodes waiting`},
	{cancellation{}, "Cancel", ``},
	{childrenRequest{}, "Children", ``},
	{claimRequest{}, "ClaimBatch", `command freeSlots`},
	{declaredSchedule{}, "DeclaredSchedule", `countsFromStart`},
	{heartbeat{}, "HeartbeatItem", `progress progressText`},
	{outcome{}, "ResultItem", ``},
	{problem{}, "Problem", `hint leader leaderId numbers operation retryAfterSeconds scope title type`},
	{wireBackoff{}, "Backoff", ``},
	{wireBatch{}, "NewBatch", ``},
	{wireBatchTask{}, "BatchTask NewTask", `occurrence`},
	{wireDependency{}, "NewDependency", ``},
	{wireSchedule{}, "NewSchedule", `countsFromStart`},
	{wireTask{}, "NewTask", ``},
}

type schema struct {
	Ref                 string `json:"$ref"`
	Properties          map[string]any
	AllOf, OneOf, AnyOf []schema
}

func (s schema) members(all map[string]schema) (names []string) {
	if s.Ref != "" {
		names = all[path.Base(s.Ref)].members(all)
	}
	for name := range s.Properties {
		names = append(names, name)
	}
	for _, part := range slices.Concat(s.AllOf, s.OneOf, s.AnyOf) {
		names = append(names, part.members(all)...)
	}
	return names
}

func wireNames(value any) (names []string) {
	for _, field := range reflect.VisibleFields(reflect.TypeOf(value)) {
		name, _, _ := strings.Cut(field.Tag.Get("json"), ",")
		if field.IsExported() && !field.Anonymous && name != "-" {
			names = append(names, cmp.Or(name, strings.ToLower(field.Name[:1])+field.Name[1:]))
		}
	}
	return names
}

// without returns the names that are not among others, sorted.
func without(names, others []string) []string {
	left := slices.DeleteFunc(slices.Clone(names), func(name string) bool { return slices.Contains(others, name) })
	slices.Sort(left)
	return slices.Compact(left)
}

func TestShapesMatchTheServer(t *testing.T) {
	if os.Getenv("CODEQ_PROGRAM") == "" || os.Getenv("CODEQ_ENDPOINTS") == "" {
		t.Skip("the test needs a server; `cargo xtask sdks go` runs it")
	}
	var document struct {
		Components struct{ Schemas map[string]schema }
	}
	if err := New().Request(context.Background(), "GET", "/openapi.json", nil, &document); err != nil {
		t.Fatal(err)
	}
	for _, shape := range shapes {
		var members []string
		for name := range strings.FieldsSeq(shape.schemas) {
			members = append(members, schema{Ref: name}.members(document.Components.Schemas)...)
		}
		names := wireNames(shape.value)
		if unknown := without(names, members); len(unknown) > 0 {
			t.Errorf("%T has the unknown members %v", shape.value, unknown)
		}
		if omitted := without(members, names); !slices.Equal(omitted, strings.Fields(shape.omitted)) {
			t.Errorf("%T omits %v, expected [%s]", shape.value, omitted, shape.omitted)
		}
	}
}
