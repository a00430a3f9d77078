package host

import (
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"

	"nodenet/internal/base/netns"
)

// The sysctls that make the host forward packets, below /proc/sys.
const (
	Forwarding4 = "net/ipv4/ip_forward"
	Forwarding6 = "net/ipv6/conf/all/forwarding"

	// New links start with these values. A change of the sysctls above also changes them.
	DefaultForwarding4 = "net/ipv4/conf/default/forwarding"
	DefaultForwarding6 = "net/ipv6/conf/default/forwarding"
)

// DockerInstalled reports whether Docker is installed for this network namespace.
func DockerInstalled() bool {
	_, errProgram := exec.LookPath("dockerd")
	_, errSnap := os.Stat("/snap/docker/current")
	return (errProgram == nil || errSnap == nil) && !inLab()
}

// HasDocker reports whether Docker is installed, and has run before. One that comes with nodenet, as in an image, has
// no behaviour to preserve.
func HasDocker() bool {
	_, err := os.Stat("/var/lib/docker/network")
	return err == nil && DockerInstalled()
}

// inLab reports whether the calling thread has another network namespace than the host.
func inLab() bool {
	own, err1 := os.Stat(netns.Current)
	host, err2 := os.Stat("/proc/1/ns/net")
	return err1 == nil && err2 == nil && !os.SameFile(own, host)
}

// Configured returns the value that the host gives a sysctl when it boots; empty: none. The files
// are for the host's own network namespace, not for that of a lab.
func Configured(path string) string {
	if inLab() {
		return ""
	}
	return configuredBelow("/", path)
}

var sysctlLine = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`(?m)^[ \t]*-?([\w./-]+)[ \t]*=[ \t]*(\S*)`)
})

// configuredBelow reads the files in the order of sysctl.d(5): sorted by name, and of two with one name
// that of the first directory. The last value counts.
func configuredBelow(root, path string) (value string) {
	byName := map[string]string{}
	for _, dir := range []string{"lib", "usr/lib", "usr/local/lib", "run", "etc"} {
		files, _ := filepath.Glob(filepath.Join(root, dir, "sysctl.d/*.conf"))
		for _, f := range files {
			byName[filepath.Base(f)] = f
		}
	}
	var files []string
	for _, name := range slices.Sorted(maps.Keys(byName)) {
		files = append(files, byName[name])
	}
	for _, f := range append(files, filepath.Join(root, "etc/sysctl.conf")) {
		b, _ := os.ReadFile(f) // what cannot be read is not applied
		for _, m := range sysctlLine().FindAllSubmatch(b, -1) {
			key := strings.ReplaceAll(string(m[1]), ".", "/")
			if key == path || path == Forwarding4 && key == "net/ipv4/conf/all/forwarding" {
				value = string(m[2])
			}
		}
	}
	return value
}
