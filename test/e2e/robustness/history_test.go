package robustness

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
)

// entry is a command with its result, or a step of a fault.
type entry struct {
	at   time.Time
	node int // 0: no command
	text string
}

func (e entry) String() string {
	where := "=="
	if e.node != 0 {
		where = nodeName(e.node) + "#"
	}
	return e.at.Format("15:04:05.000 ") + where + " " + e.text
}

func (c *cluster) record(e entry) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.history = append(c.history, e)
	if *verbose {
		c.t.Log(e)
	}
}

func (c *cluster) note(format string, args ...any) {
	c.record(entry{at: time.Now(), text: fmt.Sprintf(format, args...)})
}

// try runs a command and adds it to the history. Any goroutine may call it.
func (c *cluster) try(node int, limit time.Duration, cmdline, stdin string) (string, error) {
	begin := time.Now()
	out, err := c.run(node, limit, cmdline, stdin)
	result := "ok"
	if err != nil {
		result = err.Error()
	}
	if stdin != "" {
		cmdline += " <<< " + stdin
	}
	text := fmt.Sprintf("%s → %s (%s)", cmdline, result, time.Since(begin).Round(time.Millisecond))
	c.record(entry{begin, node, strings.ReplaceAll(text, "\n", "; ")})
	return out, err
}

// must ends the test after an error, with the seed and the end of the history that concerns the error.
func (c *cluster) must(err error) {
	c.t.Helper()
	if err == nil {
		return
	}
	v, _ := errors.AsType[violation](err)
	c.mu.Lock()
	defer c.mu.Unlock()
	short := slices.DeleteFunc(slices.Clone(c.history), func(e entry) bool {
		return e.node != 0 && !strings.Contains(e.text, v.subject)
	})
	var text strings.Builder
	for _, e := range short[max(0, len(short)-25):] {
		fmt.Fprintln(&text, e)
	}
	c.t.Fatalf("seed %d %+v: %v\nreplay: go test ./test/e2e/robustness -v -run Robustness -seeds %[1]d "+
		"-faults %[4]q -ops %q -rounds %d -release %q -history\n%s",
		c.seed, c.setup, err, *onlyFaults, *onlyOps, c.rounds, c.release, &text)
}
