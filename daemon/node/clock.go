package node

import (
	"hash/crc32"
	"os"
	"path/filepath"
	"time"

	"nodenet/dhcp"
	"nodenet/internal/base/uptime"
)

// lastWrite returns when the state directory was last written, as a reading that runs on from now. It has to be called
// before the daemon writes there.
func lastWrite(dir string) func() time.Time {
	var last time.Time
	files, _ := filepath.Glob(filepath.Join(dir, "*")) // without any, the time is not known
	for _, file := range files {
		if info, err := os.Stat(file); err == nil && info.ModTime().After(last) {
			last = info.ModTime()
		}
	}
	began := time.Now()
	return func() time.Time { return last.Add(time.Since(began)) }
}

// latestTime returns the latest time that is known to have passed: by this host's clock, its peers' clocks, or its disk.
func (n *Node) latestTime() time.Time {
	ahead, _ := n.gossip.Skew()
	latest := time.Now().Add(max(ahead, 0)).Round(0)
	if saved := n.lastWrite(); saved.After(latest) {
		return saved
	}
	return latest
}

func (n *Node) leaseBoot() dhcp.Boot {
	return dhcp.Boot{ID: crc32.ChecksumIEEE([]byte(n.boot)), Uptime: uptime.Host}
}
