package exposure

import (
	"fmt"
	"testing"

	"nodenet/test/harness/fake"
)

// Each network adds sockets to the daemon. Reading its descriptors for each socket took minutes.
func TestDescriptorsAreReadOnce(t *testing.T) {
	host := &fake.Sockets{List: []string{"tcp 0.0.0.0:22 sshd"}}
	for i := range 200 {
		host.List = append(host.List, fmt.Sprintf("udp 10.1.%d.1:53 nodectl", i))
	}
	listeners, err := (&Node{Sockets: host}).listeners()
	if err != nil || len(listeners) != len(host.List) {
		t.Fatalf("%d listeners, %v, want %d", len(listeners), err, len(host.List))
	}
	for _, l := range listeners {
		if l.ours != (l.At.Port() == 53) {
			t.Errorf("%s of %s: ours is %t", l.At, l.program, l.ours)
		}
	}
	if reads := host.OwnReads.Load(); reads != 1 {
		t.Errorf("the descriptors were read %d times, want once", reads)
	}
}
