package ingress

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"runtime/debug"
	gauges "runtime/metrics"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// connLimit is how many connections all ports take at once; others wait. Each may need a second
// file for its backend. A tenth of the process's files is for streams, and a tenth for its other parts.
func connLimit() int {
	var files unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &files); err != nil {
		return 400 // of the 1024 files that a process has at least
	}
	return int(min(files.Cur, 1<<20) * 2 / 5)
}

// memoryLimit is how many bytes the process may have: the least of the machine's memory, the limits of its control
// groups (version 2), and GOMEMLIMIT. root is the root directory.
func memoryLimit(root string) uint64 {
	least := uint64(debug.SetMemoryLimit(-1))
	read := func(path ...string) string {
		b, _ := os.ReadFile(filepath.Join(root, filepath.Join(path...))) // what is missing sets no limit
		return string(b)
	}
	var n uint64
	if _, err := fmt.Sscanf(read("proc/meminfo"), "MemTotal: %d kB", &n); err == nil { // in LXC, that of the container
		least = min(least, n<<10)
	}
	_, group, _ := strings.Cut(read("proc/self/cgroup"), "0::")
	for group = filepath.Clean("/" + strings.TrimSpace(group)); ; group = filepath.Dir(group) {
		if _, err := fmt.Sscan(read("sys/fs/cgroup", group, "memory.max"), &n); err == nil {
			least = min(least, n)
		}
		if group == "/" {
			return least
		}
	}
}

// memoryUsed is the size of the heap's objects, with garbage, and of all stacks, in bytes.
func memoryUsed() uint64 {
	parts := []gauges.Sample{{Name: "/memory/classes/heap/objects:bytes"}, {Name: "/memory/classes/heap/stacks:bytes"}}
	gauges.Read(parts)
	return parts[0].Value.Uint64() + parts[1].Value.Uint64()
}

// mostFields limits a request's headers and announced trailers. Each costs a hundred bytes, however short it is.
const mostFields = 200

// weigh returns the number of a request's fields, and about how many bytes of memory they take.
func weigh(r *http.Request) (fields, size int) {
	size = len(r.Method) + len(r.RequestURI) + len(r.Host)
	for _, h := range [...]http.Header{r.Header, r.Trailer} {
		for name, values := range h {
			fields, size = fields+max(len(values), 1), size+len(name)
			for _, v := range values {
				size += len(v)
			}
		}
	}
	return fields, size + 100*fields
}

// refuseFields ends the connection of a request with too many fields. net/http would keep them in memory while it
// waits for the body, or for the client to read.
func refuseFields(w http.ResponseWriter, r *http.Request) {
	if r.ProtoMajor > 1 {
		connOf(r).Close()
		return
	}
	http.NewResponseController(w).SetReadDeadline(time.Now())
	http.NewResponseController(w).SetWriteDeadline(time.Now().Add(time.Second))
	w.Header().Set("Connection", "close")
	http.Error(w, "too many headers", http.StatusRequestHeaderFieldsTooLarge)
}
