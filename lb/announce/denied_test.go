package announce

import (
	"testing"
	"time"

	"nodenet/internal/paths/neighbor"
	"nodenet/test/harness/bubble"
)

func TestMachineThatWasOff(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		l, list := newLAN(t), nodes(2)
		list[0].DNSAddrs = append(list[0].DNSAddrs, ext6)
		h := l.host(1)
		h.run(viewOf(1, list))
		defer h.stop()
		time.Sleep(time.Minute)
		probe := func(mac neighbor.MAC) {
			w := l.plug(mac)
			defer w.Close()
			if err := w.Send(neighbor.ConflictProbe(ext6, mac)); err != nil {
				t.Error(err)
			}
		}
		want := func(after string, mac neighbor.MAC) {
			time.Sleep(time.Second)
			if got := h.state(ext6).Denied; got != mac {
				t.Errorf("after %s: denied %s, want %s", after, got, mac)
			}
		}
		wantWho(t, l, ext6, 1)
		want("a client's request", neighbor.MAC{})
		probe(macN(2))
		want("a node's probe", neighbor.MAC{})
		probe(strangerMAC)
		want("a machine's probe", strangerMAC)
		time.Sleep(deniedShow + repeatEvery)
		want("an hour", neighbor.MAC{})
	})
}
