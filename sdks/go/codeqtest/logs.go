package codeqtest

import (
	"fmt"
	"net/http"

	"codeq"
)

// An attemptLog is the log of one claim. It keeps all the text that the worker has sent.
type attemptLog struct {
	codeq.AttemptLog
	leaseToken string
	// end is the offset after the last text.
	end int64
}

func (s *Server) addLog(request *http.Request) (int, any) {
	body := read[struct {
		LeaseToken, Text string
		Offset           int64
	}](request)
	s.mutex.Lock()
	defer s.mutex.Unlock()
	found := s.leased(request.PathValue("id"), body.LeaseToken)
	if found == nil {
		return http.StatusConflict, lost()
	}
	if !found.HasLogs || found.logs[len(found.logs)-1].leaseToken != body.LeaseToken {
		begun := codeq.AttemptLog{Attempt: found.Attempts, Instance: found.instance, StartedAt: found.claimedAt}
		found.logs, found.HasLogs = append(found.logs, attemptLog{AttemptLog: begun, leaseToken: body.LeaseToken}), true
	}
	found.logs[len(found.logs)-1].add(body.Text, body.Offset)
	return http.StatusOK, object{}
}

func (l *attemptLog) add(text string, offset int64) {
	if gap := offset - l.end; gap > 0 {
		l.Text += fmt.Sprintf("\n... %d bytes are missing ...\n", gap)
		l.OmittedBytes, l.end = l.OmittedBytes+gap, offset
	}
	if known := l.end - offset; known < int64(len(text)) {
		l.Text, l.end = l.Text+text[known:], offset+int64(len(text))
	}
}

func (s *Server) findLogs(request *http.Request) (int, any) {
	status, body := s.find(request)
	if status != http.StatusOK {
		return status, body
	}
	s.mutex.Lock()
	defer s.mutex.Unlock()
	return http.StatusOK, object{"logs": append([]attemptLog{}, s.tasks[request.PathValue("id")].logs...)}
}
