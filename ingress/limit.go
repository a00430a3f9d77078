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
	read := func(path ...string) string { return readBelow(root, path...) }
	var n uint64
	if _, err := fmt.Sscanf(read("proc/meminfo"), "MemTotal: %d kB", &n); err == nil { // in LXC, that of the container
		least = min(least, n<<10)
	}
	for group := ownGroup(root); ; group = filepath.Dir(group) {
		if _, err := fmt.Sscan(read("sys/fs/cgroup", group, "memory.max"), &n); err == nil {
			least = min(least, n)
		}
		if group == "/" {
			return least
		}
	}
}

// readBelow returns the text of a file of the kernel. What is missing sets no limit, and is empty.
func readBelow(root string, path ...string) string {
	b, _ := os.ReadFile(filepath.Join(root, filepath.Join(path...)))
	return string(b)
}

// ownGroup returns the path of the process's control group (version 2).
func ownGroup(root string) string {
	_, group, _ := strings.Cut(readBelow(root, "proc/self/cgroup"), "0::")
	return filepath.Clean("/" + strings.TrimSpace(group))
}

// socketsCongested reports whether the buffers of sockets take a quarter of the memory that the process may have, or
// so much of the host's that TCP is under pressure (tcp_mem in tcp(7)).
func socketsCongested(root string, memory uint64) bool {
	var size uint64
	_, stat, _ := strings.Cut(readBelow(root, "sys/fs/cgroup", ownGroup(root), "memory.stat"), "\nsock ")
	if _, err := fmt.Sscan(stat, &size); err == nil && size > memory/4 {
		return true
	}
	var pages, low, pressure uint64
	_, stat, _ = strings.Cut(readBelow(root, "proc/net/sockstat"), " mem ") // TCP is the first protocol
	if _, err := fmt.Sscan(stat, &pages); err != nil {
		return false
	}
	_, err := fmt.Sscan(readBelow(root, "proc/sys/net/ipv4/tcp_mem"), &low, &pressure)
	return err == nil && pages > pressure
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
