// Package crash remembers workloads with service labels that ended unintentionally. Their services and routes end
// with them, so the cluster state cannot show that something is missing.
package crash

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"nodenet/api"
	"nodenet/internal/base/atomicfile"
	"nodenet/internal/base/reconcile"
	"nodenet/internal/controller"
	"nodenet/internal/health"
	"nodenet/internal/state"
	"nodenet/spec"
)

const (
	maxCrashes = 100
	// grace delays the problem: a runtime may report a stop after the exit, and most restarts are faster.
	grace = 3 * time.Second
	// stableAfter is how long a workload must run until its next crash is no crash loop.
	stableAfter = 30 * time.Second
	// ephemeralFor ends the problem of a workload that left nothing to remove.
	ephemeralFor = 24 * time.Hour
)

// Workload is a container or a program. Kind and Name identify it over restarts.
type Workload struct {
	Kind      string `json:"kind"` // of its endpoints
	Name      string `json:"name"`
	Service   string `json:"service"`   // see ServiceOf
	Ephemeral bool   `json:"ephemeral"` // a program, or a container with --rm
}

// ServiceOf returns the name of the first service that labels declare, or "".
func ServiceOf(labels map[string]string) string {
	for _, label := range slices.Sorted(maps.Keys(labels)) {
		if label == state.LabelService {
			name, _, _ := strings.Cut(labels[label], ":")
			return name
		}
		if name, ok := strings.CutPrefix(label, state.LabelService+"."); ok {
			return name
		}
	}
	return ""
}

type crash struct {
	Workload
	Status int       `json:"status"`
	At     time.Time `json:"at"`
	Loops  bool      `json:"loops"`
	Back   time.Time `json:"back,omitzero"` // zero: it does not run
}

// Crashes are those of this node. It is safe for concurrent use.
type Crashes struct {
	controller.Env
	file string
	wake chan struct{} // to save

	mu   sync.Mutex
	list []crash // oldest first

	watching sync.Mutex
	programs map[netns]func() // each ends a watch
}

// New returns the crashes that a file has kept over the daemon's restart.
func New(env controller.Env, file string) *Crashes {
	cs := &Crashes{Env: env, file: file, wake: make(chan struct{}, 1), programs: map[netns]func(){}}
	b, err := os.ReadFile(file)
	if err == nil {
		err = json.Unmarshal(b, &cs.list)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		cs.Log.Warn("earlier crashes of workloads not loaded", "file", file, "err", err)
	}
	return cs
}

// Run watches programs, and saves the crashes.
func (cs *Crashes) Run(ctx context.Context) error {
	defer func() {
		cs.watching.Lock()
		defer cs.watching.Unlock()
		cs.unwatchExcept(nil)
	}()
	var saved []crash
	return cs.Keep(ctx, controller.Task{Name: "crashes of workloads", Wake: cs.wake,
		Only: func(r *state.Record) bool { return r.ID.Owner == cs.Self && r.ID.Kind == state.KindEndpoint },
		Do: func(context.Context) error {
			cs.WatchPrograms()
			list := cs.current()
			if list == nil || saved != nil && slices.Equal(list, saved) { // nil: there has never been a crash
				return nil
			}
			b, err := json.Marshal(list)
			if err == nil {
				err = atomicfile.Write(cs.file, b, 0o600)
			}
			if err == nil {
				saved = list
			}
			return err
		}})
}

// current drops the crashes that are over, and returns a copy of the others.
func (cs *Crashes) current() []crash {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	cs.list = slices.DeleteFunc(cs.list, func(c crash) bool { return c.over(cs.Now()) })
	return slices.Clone(cs.list)
}

func (c *crash) over(now time.Time) bool {
	return !c.Back.IsZero() && now.Sub(c.Back) >= stableAfter || c.Ephemeral && now.Sub(c.At) >= ephemeralFor
}

// update lets f change or drop each crash.
func (cs *Crashes) update(f func(*crash) (keep bool)) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	kept := cs.list[:0]
	for _, c := range cs.list {
		if !c.over(cs.Now()) && f(&c) {
			kept = append(kept, c)
		}
		reconcile.Wake(cs.wake)
	}
	cs.list = kept
}

func (w Workload) is(o Workload) bool { return w.Kind == o.Kind && w.Name == o.Name }

// Exited notes the end of a workload. The status is a shell's: 128 + N for signal N.
func (cs *Crashes) Exited(w Workload, status int) {
	now := crash{Workload: w, Status: status, At: cs.Now()}
	cs.update(func(c *crash) bool {
		now.Loops = now.Loops || c.is(w)
		return !c.is(w)
	})
	asked := slices.Contains([]unix.Signal{unix.SIGTERM, unix.SIGINT, unix.SIGHUP}, unix.Signal(status-128))
	if status == 0 || asked || w.Service == "" {
		return
	}
	cs.mu.Lock()
	defer cs.mu.Unlock()
	cs.list = append(cs.list[max(0, len(cs.list)+1-maxCrashes):], now)
	reconcile.Wake(cs.wake)
}

// Stopped notes that a workload was stopped on purpose, whatever its exit status.
func (cs *Crashes) Stopped(w Workload) { cs.Exited(w, 0) }

// Removed notes that a container is gone. With --rm that was nobody's decision.
func (cs *Crashes) Removed(w Workload) {
	cs.update(func(c *crash) bool { return !c.is(w) || c.Ephemeral })
}

// Started notes that a workload runs since a time. An ephemeral one may return under another name.
func (cs *Crashes) Started(w Workload, at time.Time) {
	cs.update(func(c *crash) bool {
		replaced := c.Ephemeral && c.Service == w.Service && at.Unix() >= c.At.Unix()
		if c.Back.IsZero() && (c.is(w) || replaced) {
			c.Workload, c.Back = w, cs.Now()
		}
		return true
	})
}

// Listed takes all containers that a runtime had at a time, by name, and whether they ran.
func (cs *Crashes) Listed(kind string, running map[string]bool, at time.Time) {
	cs.update(func(c *crash) bool {
		if c.Kind != kind || at.Before(c.At) {
			return true
		}
		runs, exists := running[c.Name]
		if runs && c.Back.IsZero() && at.Sub(c.At) >= grace { // the list may lag behind the event
			c.Back = at
		}
		return exists || c.Ephemeral
	})
}

// Dismiss ends the problem of the workload that `nodectl detach` names.
func (cs *Crashes) Dismiss(r api.DetachRequest) {
	cs.update(func(c *crash) bool {
		name, namespace := spec.SplitName(c.Name)
		return name != r.Name || namespace != cmp.Or(r.Namespace, spec.DefaultNamespace)
	})
}

// Code is the problem of a crashed workload. Its subject is the workload's name.
var Code = health.Failure("workload-crashed")

// Status reports the workloads that are not back, or in a crash loop.
func (cs *Crashes) Status() (r health.Report) {
	for _, c := range cs.current() {
		how := fmt.Sprintf("exit status %d", c.Status)
		if signal := unix.SignalName(unix.Signal(c.Status - 128)); signal != "" {
			how += " (" + signal + ")"
		}
		fix := fmt.Sprintf("read `%s logs %s`, then start or remove the container", c.Kind, c.Name)
		if c.Ephemeral {
			fix = "start it again, or run `nodectl detach " + c.Name + "` if it is no longer needed"
		}
		switch {
		case c.Loops:
			r.Add(Code, c.Name, fmt.Sprintf("%s of service %s keeps crashing, last with %s", c.Name, c.Service, how), fix)
		case c.Back.IsZero() && cs.Now().Sub(c.At) >= grace:
			r.Add(Code, c.Name, fmt.Sprintf("%s of service %s crashed with %s", c.Name, c.Service, how), fix)
		}
	}
	return r
}
