package paired

import (
	"flag"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"
)

var earlier = flag.String("earlier", "", "`directory` with the programs of an earlier build, which is one more peer")

// Build is a build of nodenet that a benchmark measures.
type Build struct {
	Name string
	dir  string
}

// Builds returns that of this source tree, and then the one of the flag -earlier, if any.
func Builds() []Build {
	builds := []Build{{Name: "nodenet"}}
	if *earlier != "" {
		builds = append(builds, Build{Name: "the earlier build", dir: *earlier})
	}
	return builds
}

// Program returns the path of a program of an earlier build. It is empty for this source tree's.
func (b Build) Program(name string) string {
	if b.dir == "" {
		return ""
	}
	return filepath.Join(b.dir, name)
}

// CPU returns how long some processes have run, the kernel's work for them included.
func CPU(pids ...int) (sum time.Duration, _ error) {
	for _, pid := range pids {
		var t unix.Timespec
		if err := unix.ClockGettime(int32(^pid<<3|2), &t); err != nil { // the clock of clock_getcpuclockid(3)
			return 0, err
		}
		sum += time.Duration(t.Nano())
	}
	return sum, nil
}
