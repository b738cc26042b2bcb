package codeqtest

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
)

const stateBytes = 64 << 10

func (s *Server) save(request *http.Request) (int, any) {
	body := read[struct {
		LeaseToken string
		State      map[string]json.RawMessage
	}](request)
	s.mutex.Lock()
	defer s.mutex.Unlock()
	found := s.leased(request.PathValue("id"), body.LeaseToken)
	if found == nil {
		return http.StatusConflict, lost()
	}
	// Answers that are still being written share the old map.
	merged := map[string]json.RawMessage{}
	maps.Copy(merged, found.SavedState)
	maps.Copy(merged, body.State)
	bytes := 0
	for name, value := range merged {
		bytes += len(name) + len(value)
	}
	if bytes > stateBytes {
		return refuse(413, "state_too_large", fmt.Sprintf("the saved state would have %d bytes, the limit is %d", bytes, stateBytes))
	}
	found.SavedState = merged
	return http.StatusOK, object{"ok": true}
}
