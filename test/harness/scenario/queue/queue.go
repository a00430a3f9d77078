// Package queue decides when an end-to-end test starts. Most of them wait for the daemons' timers, so many can overlap.
// But a daemon that lacks CPU time misses its deadlines, so a further test starts only while a core is partly idle.
// The longest waiting test is next, so that no long one is left for the end.
//
// All test binaries of a machine share the queue. Its entries are abstract sockets, which end with their process.
// `ss -xl | grep nodenet-tests` lists them.
package queue

import (
	"cmp"
	"fmt"
	"math"
	"net"
	"os"
	"regexp"
	"runtime"
	"slices"
	"sync"
	"time"
)

// Job is one test.
type Job struct {
	Seconds int // its expected duration
	Run     func()
}

// Queue admits jobs. Queues of one name share their limits.
type Queue struct {
	name        string
	least, most int                  // running jobs on a busy machine, and on an idle one
	hasRoom     func() (bool, error) // watches the CPU for a moment
}

// OfMachine returns the machine's queue. It runs one job per core whatever the load, but never more than most.
func OfMachine(most int) Queue {
	return Queue{name: "@nodenet-tests", least: runtime.NumCPU(), most: most, hasRoom: cpuHasRoom}
}

// Run returns when all jobs have ended.
func (q Queue) Run(jobs []Job) error {
	var running sync.WaitGroup
	defer running.Wait()
	// The highest ticket is next. Among equal jobs that is one of the oldest binary, so binaries end one by one.
	age := math.MaxInt64 - time.Now().UnixNano()
	longestFirst := func(a, b Job) int { return cmp.Compare(b.Seconds, a.Seconds) }
	for i, job := range slices.SortedStableFunc(slices.Values(jobs), longestFirst) {
		slot, err := q.admit(fmt.Sprintf("%06d-%019d-%d-%d", job.Seconds, age, os.Getpid(), i))
		if err != nil {
			return fmt.Errorf("queue a test: %w", err)
		}
		running.Go(func() {
			defer slot.Close()
			job.Run()
		})
	}
	return nil
}

// admit waits for the turn of a ticket. The job counts as running until the result is closed.
func (q Queue) admit(ticket string) (net.Listener, error) {
	waiting, err := net.Listen("unix", q.name+"/waiting/"+ticket)
	if err != nil {
		return nil, err
	}
	defer waiting.Close()
	for {
		ok, err := q.mayStart(ticket)
		if err != nil {
			return nil, err
		}
		if ok {
			return net.Listen("unix", q.name+"/running/"+ticket)
		}
		time.Sleep(200 * time.Millisecond)
	}
}

var entry = regexp.MustCompile(`(@\S+/(?:waiting|running))/(\S+)`)

func (q Queue) mayStart(ticket string) (bool, error) {
	sockets, err := os.ReadFile("/proc/net/unix")
	if err != nil {
		return false, err
	}
	running := 0
	for _, m := range entry.FindAllStringSubmatch(string(sockets), -1) {
		switch {
		case m[1] == q.name+"/running":
			running++
		case m[1] == q.name+"/waiting" && m[2] > ticket:
			return false, nil
		}
	}
	switch {
	case running >= q.most:
		return false, nil
	case running < q.least:
		return true, nil
	}
	return q.hasRoom()
}
