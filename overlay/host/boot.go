package host

import (
	"cmp"
	"os"
	"strings"
)

const bootFile = "/proc/sys/kernel/random/boot_id"

// Boot is the ID of this boot as PID 1 sees it. In a system container, the daemon's unit has a /proc
// of its own with the kernel's ID, while `nodectl cleanup` sees the container's.
func Boot() string { return cmp.Or(readBoot("/proc/1/root"), readBoot("")) }

// IsThisBoot reports whether a recorded ID is of this boot. It also accepts the ID in this process's own /proc,
// which earlier releases recorded.
func IsThisBoot(id string) bool { return id == Boot() || id == readBoot("") }

func readBoot(root string) string {
	b, _ := os.ReadFile(root + bootFile)
	return strings.TrimSpace(string(b))
}
