package overlay

import (
	"errors"
	"os"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"nodenet/overlay/link"
)

// In a system container the daemon's /proc has another boot ID than that of PID 1. A card that waits for its
// confirmation is given up only after a real reboot.
func TestUplinkBootInSystemContainer(t *testing.T) {
	const ownProc, boot = "the-kernel's", "the-container's"
	for name, c := range map[string]struct{ recorded, want string }{
		"this boot":          {boot, "waits"},
		"an earlier release": {ownProc, "waits"},
		"an earlier boot":    {"another", "returned"},
	} {
		t.Run(name, func(t *testing.T) {
			n, dir := newNS(t, "boot"), t.TempDir()
			record := cards{dir}.record()
			n.do(func() error { // the mounts end with the namespace's thread
				if err := unix.Unshare(unix.CLONE_NEWNS); err != nil {
					return err
				}
				if err := unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, ""); err != nil {
					return err
				}
				const random = "/proc/sys/kernel/random"
				for _, at := range []string{random, "/proc/1"} {
					if err := unix.Mount("tmpfs", at, "tmpfs", 0, ""); err != nil {
						return err
					}
				}
				return errors.Join(os.WriteFile(random+"/boot_id", []byte(ownProc), 0o600),
					os.MkdirAll("/proc/1/root"+random, 0o700),
					os.WriteFile("/proc/1/root"+random+"/boot_id", []byte(boot), 0o600))
			})
			n.do(func() error {
				o, err := New(Options{StateDir: dir, Guard: func() error { return nil }})
				if err != nil {
					return err
				}
				defer o.Close()
				err = errors.Join(
					o.kernel.AddLink(link.Link{Name: "nn-lan", Network: "lan", Kind: link.Bridge{}}),
					o.kernel.AddLink(link.Link{Name: "eth0", Kind: link.Veth{Peer: "switch"}}),
					o.kernel.SetLink(link.Link{Name: "eth0", Master: "nn-lan"}),
					record.save(map[string]*card{"eth0": {Bridge: "nn-lan", Boot: c.recorded, Until: time.Now().Add(time.Hour)}}))
				if err == nil {
					_, err = o.uplinks(&Plan{Uplinks: []Uplink{{Dev: "eth0", Bridge: "nn-lan"}}})
				}
				return err
			})
			all, err := record.load()
			if err != nil {
				t.Fatal(err)
			}
			if got := all["eth0"]; got.Returned != (c.want == "returned") || c.want == "waits" && got.Boot != boot {
				t.Errorf("%+v, want one that %s in boot %s", got, c.want, boot)
			}
		})
	}
}
