package ingress

import (
	"bytes"
	"fmt"
	"os"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// latency is what a proxy adds to requests, in ms, by round.
type latency struct {
	added  []float64 // to the slowest of 100
	usual  []float64 // to the median one
	direct []float64 // what the slowest of 100 takes without the proxy
	stolen []float64 // ms of each second that the host took
}

// measure adds a round.
func (p *proxy) measure(t *testing.T, backend *proxy, request string, rate float64) {
	before := stolen(t)
	through := paced(t, p.port, request, rate)
	p.stolen = append(p.stolen, (stolen(t)-before)/each.Seconds())
	direct := paced(t, backend.port, request, rate)
	p.added = append(p.added, percentile(through, 0.99)-percentile(direct, 0.99))
	p.direct = append(p.direct, percentile(direct, 0.99))
	p.usual = append(p.usual, median(through)-median(direct))
}

func (l *latency) columns() string {
	return fmt.Sprintf("%16.2f | %5.2f | %5.2f to %5.2f | %18.2f | %18.0f", median(l.usual), median(l.added),
		percentile(l.added, 0.25), percentile(l.added, 0.75), median(l.direct), median(l.stolen))
}

// stolen returns the time in ms that the host has taken from this virtual machine, in steps of 10 (proc_stat(5)).
// Time that the machine's own kernel threads take is not included.
func stolen(t *testing.T) float64 {
	b, err := os.ReadFile("/proc/stat")
	if err != nil {
		t.Fatal(err)
	}
	ticks, _ := strconv.ParseFloat(strings.Fields(string(b))[8], 64)
	return 10 * ticks
}

// paced sends requests at even intervals, over connections that stay, and returns how long each took, in ms. A
// request that finds all connections in use has that wait in its time.
//
// It is one loop over poll(2). Go's timers wake in whole milliseconds, and would send the requests in bursts.
func paced(t *testing.T, port int, request string, rate float64) (took []float64) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	must := func(err error) {
		if err != nil && err != unix.EINTR {
			t.Fatalf("port %d: %v", port, err)
		}
	}
	var conns []unix.PollFd
	var free []int
	for i := range clients {
		fd, err := unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
		must(err)
		defer unix.Close(fd)
		must(unix.Connect(fd, &unix.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}, Port: port}))
		conns, free = append(conns, unix.PollFd{Fd: int32(fd), Events: unix.POLLIN}), append(free, i)
	}
	next := number(request)
	var sent [clients]time.Time
	b, gap := make([]byte, 4096), time.Duration(float64(time.Second)/rate)
	took = make([]float64, 0, each/gap+clients)
	runtime.GC() // not in between
	for due := time.Now(); len(took) < int(each/gap); {
		for ; len(free) > 0 && time.Until(due) <= 0; due, free = due.Add(gap), free[1:] {
			sent[free[0]] = due
			_, err := unix.Write(int(conns[free[0]].Fd), next())
			must(err)
		}
		wait := unix.NsecToTimespec(int64(max(time.Until(due), 0)))
		if len(free) == 0 {
			wait.Sec = 1
		}
		ready, err := unix.Ppoll(conns, &wait, nil)
		must(err)
		for i, c := range conns {
			if ready <= 0 || c.Revents == 0 {
				continue
			}
			if n, err := unix.Read(int(c.Fd), b); n <= 0 || bytes.HasPrefix(b[:n], []byte("HTTP/1.1 5")) {
				t.Fatalf("port %d: %q, %v", port, b[:max(n, 0)], err)
			} else if bytes.HasSuffix(b[:n], []byte(small)) {
				took, free = append(took, ms(time.Since(sent[i]))), append(free, i)
			}
		}
	}
	return took
}

// percentile returns the value that a part of the list does not exceed.
func percentile(list []float64, part float64) float64 {
	return slices.Sorted(slices.Values(list))[int(part*float64(len(list)-1))]
}
