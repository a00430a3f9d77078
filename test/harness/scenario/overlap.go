package scenario

import (
	"bytes"
	"flag"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"

	"nodenet/test/harness/scenario/queue"
)

// overlapLimit returns the value of an explicit -parallel, or 0 if all tests must share one world. They must if
// go test caches the result, because it asks a single process which files it read.
func overlapLimit() int {
	given := map[string]string{}
	flag.Visit(func(f *flag.Flag) { given[strings.TrimPrefix(f.Name, "test.")] = f.Value.String() })
	if given["testlogfile"] != "" || given["bench"] != "" || given["fuzz"] != "" {
		return 0
	}
	most, _ := strconv.Atoi(given["parallel"]) // 0 without the flag
	return most
}

// verdict matches the line with which a test binary ends. With go test -json, a ^V precedes it.
var verdict = regexp.MustCompile(`(?m)^\x16?(PASS|FAIL)\n\z`)

// worldRunner runs this test binary in a new world, with further arguments.
type worldRunner func(out io.Writer, args ...string) (*os.ProcessState, error)

// overlap runs each test in its own world when the queue admits it, and prints its output when it has ended.
func overlap(names []string, most int, inWorld worldRunner) (code int, err error) {
	dir, err := os.Getwd()
	if err != nil {
		return 0, err
	}
	durations, err := queue.ReadDurations(filepath.Join(moduleRoot(), "test/durations"))
	if err != nil {
		return 0, err
	}
	_, subtests, _ := strings.Cut(flag.Lookup("test.run").Value.String(), "/")

	var printing sync.Mutex
	var jobs []queue.Job
	for _, name := range names {
		run := func() {
			var out bytes.Buffer
			ended, err := inWorld(&out, "-test.run=^"+name+"$/"+subtests)

			printing.Lock()
			defer printing.Unlock()
			fmt.Print(verdict.ReplaceAllString(out.String(), ""))
			if err != nil {
				fmt.Printf("%s: %v\n", name, err)
				code = 1
				return
			}
			fmt.Printf("%s used %.1f s of CPU\n", name, (ended.UserTime() + ended.SystemTime()).Seconds())
		}
		jobs = append(jobs, queue.Job{Seconds: durations[filepath.Base(dir)+"."+name], Run: run})
	}
	err = queue.OfMachine(most).Run(jobs)
	return code, err
}
