package sockets

import (
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// TCPListeners returns the addresses of the listening TCP sockets, by inode. A dual-stack wildcard has one for each IP
// version.
func (k Kernel) TCPListeners() (map[uint32][]netip.AddrPort, error) {
	list, err := k.Bound()
	if err != nil {
		return nil, err
	}
	out := map[uint32][]netip.AddrPort{}
	for _, s := range list {
		if s.Proto != "tcp" {
			continue
		}
		out[s.Inode] = []netip.AddrPort{s.At}
		if s.At.Addr() == netip.IPv6Unspecified() && !s.V6 {
			out[s.Inode] = append(out[s.Inode], netip.AddrPortFrom(netip.IPv4Unspecified(), s.At.Port()))
		}
	}
	return out, nil
}

// OfContainer returns the inodes of the sockets that the processes of a Docker or Podman container hold. id is the
// container's full ID. It reads a file of every process.
func (Kernel) OfContainer(id string) (inodes []uint32) {
	procs, _ := filepath.Glob("/proc/[0-9]*") // the pattern is valid
	for _, dir := range procs {
		cgroups, _ := os.ReadFile(dir + "/cgroup") // empty: it has ended
		if inContainer(string(cgroups), id) {
			inodes = slices.AppendSeq(inodes, socketsOf(dir))
		}
	}
	return inodes
}

// inContainer reports whether /proc/PID/cgroup names a container's cgroup, or one below it. Podman's monitor, in
// libpod-conmon-ID, is not in the container.
func inContainer(cgroups, id string) bool {
	for name := range strings.FieldsFuncSeq(cgroups, func(c rune) bool { return c == '/' || c == '\n' }) {
		prefix, ok := strings.CutSuffix(strings.TrimSuffix(name, ".scope"), id)
		if ok && id != "" && slices.Contains([]string{"", "docker-", "libpod-", "libpod-payload-"}, prefix) {
			return true
		}
	}
	return false
}
