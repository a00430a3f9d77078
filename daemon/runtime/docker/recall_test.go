package docker

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"testing"
	"time"

	"nodenet/api"
	"nodenet/internal/base/reconcile"
	"nodenet/internal/state"
)

// A client has cached the address of a removed backend. It stays free, also when no release of it is on record.
func TestCachedAddressOutlastsARestart(t *testing.T) {
	n := newNode(t)
	n.gets("the client", &run{name: "web"}, 2)
	n.env.Put(state.Put(state.Owner, state.KindShadow, "default/api/10.244.0.3",
		state.Shadow{Network: "pods", Addr: netip.MustParseAddr("10.244.0.3")}))
	n.restart().gets("beside the address of api", &run{name: "second"}, 4)
}

func TestStoppedContainersOutlastARestart(t *testing.T) {
	for _, c := range []struct {
		docker string
		named  bool
		order  []int
	}{
		{docker: "29", named: true, order: []int{1, 0}},
		{docker: "26", order: []int{0, 1}},
	} {
		t.Run("Docker "+c.docker, func(t *testing.T) {
			n := newNode(t)
			containers := []*run{{name: "db", named: c.named}, {name: "web", named: c.named}}
			n.gets("at first", containers[0], 2)
			n.gets("at first", containers[1], 3)
			n.stop(containers...)
			n = n.restart()
			created := event{Type: "container", Action: "create"}
			n.addresses.event(created, n.Now())
			n.gets("a new container", &run{name: "new", named: c.named}, 4)
			n.addresses.event(event{Type: "container", Action: "start"}, n.Now())
			for _, i := range c.order {
				n.gets("it starts again", containers[i], 2+i)
			}
		})
	}
}

// After a power cut, the daemon ends the endpoints of the last boot without a call of Docker.
func TestAddressAgainAfterAPowerCut(t *testing.T) {
	n := newNode(t)
	db := &run{name: "db", named: true}
	n.gets("at first", db, 2)
	n = n.restart()
	if err := n.Attachments.Detach(t.Context(), api.DetachRequest{ID: "db"}); err != nil {
		t.Fatal(err)
	}
	n.gets("after the boot", db, 2)
}

func TestLastOfSeveralAddressesAfterARestart(t *testing.T) {
	var clk clock
	n := newNode(t, clk.of)
	for _, ip := range []string{"10.244.0.5", "10.244.0.9"} {
		db := &run{name: "db", ip: ip, named: true}
		n.start(db)
		n.stop(db)
		clk.pass(time.Second)
	}
	clk.pass(time.Minute)
	n.restart(clk.of).gets("without --ip", &run{name: "db", named: true}, 9)
}

// A Docker that boots requests addresses before it lists its containers.
func TestFixedAddressOutlastsARestart(t *testing.T) {
	n := newNode(t)
	fixed, web := &run{name: "fixed", ip: "10.244.0.2"}, &run{name: "web"}
	n.gets("--ip", fixed, 2)
	n.gets("at first", web, 3)
	n.stop(fixed, web)
	d := n.startDocker()
	stored := func(want int) {
		t.Helper()
		n.Set(n.env.View())
		n.networks.Wake()
		eventually(t, func() error {
			if got := slices.Collect(state.Of[state.FixedAddr](n.Store.Snapshot(), n.Self)); len(got) != want {
				return fmt.Errorf("fixed addresses: %v, want %d", got, want)
			}
			return nil
		})
	}
	d.with(func() {
		d.stopped = map[string]string{
			"fixed": `{"NetworkSettings": {"Networks": {"pods": {"IPAMConfig": {"IPv4Address": "10.244.0.2"}}}}}`,
		}
	})
	stored(1)
	d.with(func() { d.stopped, d.noList = nil, true })
	n = n.restart()
	n.gets("while Docker lists nothing", web, 3)
	d.with(func() { d.noList = false })
	stored(0)
}

func TestStopSignalOutlastsARestart(t *testing.T) {
	n := newNode(t)
	d := n.startDocker()
	n.joinWeb()
	web := webContainer(t)
	hour := 3600
	web.Config.StopTimeout = &hour
	d.with(func() { d.web = web })
	d.tells("start", nil)
	n.webWaits("")
	d.tells("kill", map[string]string{"signal": "3"})
	n.webWaits("it has got its stop signal")

	n = n.restart()
	if _, err := n.containers.read(t.Context(), "c1"); err != nil {
		t.Fatal(err)
	}
	if e := n.containers.attached()[0]; !e.Container.Stopping {
		t.Fatal("it gets new connections while it stops")
	}

	t.Log("it runs on")
	none := 0
	d.with(func() { d.web.Config.StopTimeout = &none })
	eventually(t, func() error {
		reconcile.Wake(n.containers.wake)
		if n.containers.attached()[0].Container.Stopping {
			return errors.New("it still drains after its stop time")
		}
		return nil
	})
}
