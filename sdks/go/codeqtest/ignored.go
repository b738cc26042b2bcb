package codeqtest

import (
	"bytes"
	"encoding/json"
	"io"
	"log/slog"
	"net/http"
	"slices"
	"strings"
)

var (
	// honoured contains the members of requests that the server in memory applies. It warns of all others.
	honoured = strings.Fields(`
		command payload priority maxAttempts idempotencyKey idempotencyMode sessionKey labels attemptTimeoutSeconds
		name dependsOn dependsOnAll ifFailed open seal key occurrence reason force
		commands count instance leaseSeconds waitSeconds order
		taskId leaseToken extendSeconds progress progressText state text offset
		status result error errorType errorStack retryable`)
	// nested contains the members whose values contain further members of the request.
	nested = strings.Fields("tasks batch callbacks ended succeeded died results heartbeats")
)

// warn logs once that the server ignores an option.
func (s *Server) warn(option string) {
	if _, isKnown := s.warned.LoadOrStore(option, true); !isKnown {
		slog.Warn("the server in memory ignores an option; test it with codeqtest.StartServer", "option", option)
	}
}

// warnOfBody warns of the ignored members of a request, and returns a copy whose body can still be read.
func (s *Server) warnOfBody(request *http.Request) *http.Request {
	var body any
	text := read[json.RawMessage](request)
	if json.Unmarshal(text, &body) == nil {
		s.warnOfMembers(body)
	}
	unread := *request
	unread.Body = io.NopCloser(bytes.NewReader(text))
	return &unread
}

func (s *Server) warnOfMembers(value any) {
	switch value := value.(type) {
	case []any:
		for _, element := range value {
			if task, _ := element.(object); task["key"] != nil {
				s.warn("the key of a child")
			}
			s.warnOfMembers(element)
		}
	case object:
		for name, member := range value {
			if slices.Contains(nested, name) {
				s.warnOfMembers(member)
			} else if !slices.Contains(honoured, name) && member != 0.0 {
				s.warn(name)
			}
		}
	}
}

func (s *Server) ignoreSchedule(request *http.Request) (int, any) {
	s.warn("schedules")
	return http.StatusOK, object{"command": request.PathValue("queue"), "name": request.PathValue("name")}
}

func (s *Server) ignoreDeclaration(request *http.Request) (int, any) {
	s.warn("schedules")
	return http.StatusOK, object{"owner": request.PathValue("owner"), "inEffect": true, "renewAfterSeconds": 30}
}
