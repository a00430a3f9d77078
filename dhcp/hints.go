package dhcp

import (
	"maps"
	"reflect"
	"slices"
	"sync"
	"time"
)

// hintTime is how long the status shows a hint after the last request that caused it.
const hintTime = 10 * time.Minute

// maxHints bounds the memory that made-up requests can take, and the length of the status.
const maxHints = 8

// hints are mistakes in the settings that only a request shows. The zero value is ready, and safe for concurrent use.
type hints struct {
	mu     sync.Mutex
	last   map[string]hint // by text
	scopes []Scope
}

type hint struct {
	fix string
	at  time.Time
}

// hint notes a mistake for the status, and logs it the first time.
func (s *Server) hint(text, fix string) {
	h := &s.hints
	h.mu.Lock()
	defer h.mu.Unlock()
	h.expire()
	if _, known := h.last[text]; !known {
		if len(h.last) == maxHints {
			return
		}
		s.opt.Logger.Warn("dhcp: "+text, "fix", fix)
	}
	if h.last == nil {
		h.last = map[string]hint{}
	}
	h.last[text] = hint{fix, time.Now()}
}

// expire removes old hints. Callers hold mu.
func (h *hints) expire() {
	maps.DeleteFunc(h.last, func(_ string, x hint) bool { return time.Since(x.at) > hintTime })
}

// forgetUnless forgets all hints unless the scopes are those of the last call: the operator may have mended them.
func (h *hints) forgetUnless(scopes []Scope) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if !reflect.DeepEqual(h.scopes, scopes) {
		h.scopes, h.last = scopes, nil
	}
}

// list returns the hints, and what to do about the first.
func (h *hints) list() (texts []string, fix string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.expire()
	if texts = slices.Sorted(maps.Keys(h.last)); len(texts) > 0 {
		fix = h.last[texts[0]].fix
	}
	return texts, fix
}
