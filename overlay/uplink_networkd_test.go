package overlay

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"nodenet/internal/base/uptime"
	"nodenet/overlay/host"
)

func TestNetworkdReadsRAs(t *testing.T) {
	dir := t.TempDir()
	write := func(name, text string) string {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return filepath.Join(dir, name)
	}
	for files, want := range map[[2]string]bool{
		{"[Network]\nAddress=192.168.1.11/24", ""}: true, {"IPv6AcceptRA=no", ""}: false, {"LinkLocalAddressing=ipv4", ""}: false,
		{"IPv6AcceptRA=no", "IPv6AcceptRA = yes"}: true, {"IPForward=yes", ""}: false, {"#IPv6AcceptRA=no", ""}: true,
	} {
		write("2", "NETWORK_FILE="+write("a", files[0])+"\nNETWORK_FILE_DROPINS=\""+write("b", files[1])+"\"\n")
		if reads, managed := networkdReadsRAs(dir, 2); reads != want || !managed {
			t.Errorf("%q: reads %t, managed %t", files, reads, managed)
		}
	}
	if _, managed := networkdReadsRAs(dir, 3); managed {
		t.Error("a link without state is managed")
	}
}

func TestTimeToConfirmIgnoresClockSteps(t *testing.T) {
	for _, step := range []time.Duration{14 * time.Hour, -14 * time.Hour} {
		for left, want := range map[time.Duration]bool{time.Hour: true, -time.Second: false} {
			c := card{Boot: host.Boot(), Until: time.Now().Add(left - step), UntilUptime: uptime.Host() + left}
			if c.waits() != want {
				t.Errorf("step %s with %s left: waits %t", step, left, !want)
			}
		}
	}
}
