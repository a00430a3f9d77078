package cni

import (
	"cmp"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// The reference plugin host-local keeps a file for each address, named like it, with the
// container's ID and the interface. Containers that were there before this program took its
// place keep their addresses.

// defaultStore is where host-local has its folders, one for each network.
const defaultStore = "/var/lib/cni/networks"

func (c *netConf) store() string {
	dir := defaultStore
	if c.IPAM != nil {
		dir = cmp.Or(c.IPAM.DataDir, dir)
	}
	return filepath.Join(dir, c.Name)
}

// reserved returns the addresses that host-local gave out since the host started. It
// leaves files behind when the host restarts.
func (c *netConf) reserved() (out []netip.Addr) {
	files, err := os.ReadDir(c.store())
	if err != nil {
		return nil // it was never used here
	}
	var up unix.Timespec
	if unix.ClockGettime(unix.CLOCK_BOOTTIME, &up) != nil {
		return nil
	}
	start := time.Now().Add(-time.Duration(up.Nano()))
	for _, f := range files {
		a, err := netip.ParseAddr(f.Name())
		if err != nil {
			continue
		}
		if st, err := f.Info(); err == nil && st.ModTime().After(start) {
			out = append(out, a)
		}
	}
	return out
}

// release removes host-local's files of a container's interface.
func (c *netConf) release(containerID, ifName string) error {
	files, err := os.ReadDir(c.store())
	if err != nil {
		return nil
	}
	for _, f := range files {
		if _, err := netip.ParseAddr(strings.ReplaceAll(f.Name(), "_", ":")); err != nil {
			continue
		}
		path := filepath.Join(c.store(), f.Name())
		b, err := os.ReadFile(path)
		if err != nil {
			continue // another DEL was faster
		}
		// Old versions wrote no interface.
		if w := strings.Fields(string(b)); len(w) == 0 || w[0] != containerID || len(w) > 1 && w[1] != ifName {
			continue
		}
		if err := os.Remove(path); err != nil && !os.IsNotExist(err) {
			return err
		}
	}
	return nil
}
