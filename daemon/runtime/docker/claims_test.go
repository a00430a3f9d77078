package docker

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"nodenet/internal/state"
)

// created is the description of a stopped container of a Compose service, with that alias.
func created(name, project, service, network, more string) string {
	return fmt.Sprintf(`{"Id": %q, "Name": "/%[1]s", "Created": "2020-01-01T00:00:00Z", "Config": {"Labels": {%s
		"com.docker.compose.project": %q}}, "NetworkSettings": {"Networks": {%q: {"Aliases": [%q]}}}}`,
		name, more, project, network, service)
}

// claimsAre waits for lines such as "db-1 on pods as db-1 db".
func (n *node) claimsAre(want ...string) {
	n.t.Helper()
	eventually(n.t, func() error {
		var got []string
		for c := range state.Of[state.NameClaim](n.Store.Snapshot(), n.Self) {
			for _, on := range c.Networks {
				got = append(got, fmt.Sprintf("%s on %s as %s", c.Container, on.Network, strings.Join(on.Names, " ")))
			}
		}
		slices.Sort(got)
		if diff := cmp.Diff(want, got); diff != "" {
			return fmt.Errorf("claims (-want +got):\n%s", diff)
		}
		return nil
	})
}

func TestClaims(t *testing.T) {
	n := newNode(t)
	d := n.startDocker()
	change := func(action, id, description string) {
		d.with(func() {
			d.stopped[id] = description
			if description == "" {
				delete(d.stopped, id)
			}
		})
		e := event{Type: "container", Action: action}
		e.Actor.ID = id
		d.events <- e
	}

	d.with(func() { d.stopped = map[string]string{} })
	change("create", "alone", created("alone", "blog", "db", "blog_default", ""))
	eventually(t, func() error {
		if !n.containers.directory.isCurrent() {
			return errors.New("the containers are not listed yet")
		}
		return nil
	})
	change("create", "db-1", created("db-1", "shop", "db", "pods", ""))
	n.claimsAre("db-1 on pods as db-1 db")
	since := func(name string) int64 { return n.containers.storedClaims(n.Store.Snapshot())[name].Networks[0].Since }
	first := since("db-1")
	eventually(t, func() error { // a claim has milliseconds
		if time.Now().UnixMilli() <= first {
			return errors.New("the clock stands")
		}
		return nil
	})

	t.Log("Compose replaces the container, and another project comes to the network")
	change("create", "db-2", created("db-2", "shop", "db", "pods", ""))
	change("destroy", "db-1", "")
	change("create", "copy", created("copy", "staging", "db", "pods", ""))
	change("create", "run", created("run", "staging", "db", "pods", `"com.docker.compose.oneoff": "True",`))
	all := []string{"copy on pods as copy db", "db-2 on pods as db-2 db", "run on pods as run"}
	n.claimsAre(all...)
	if since("db-2") != first || since("copy") <= first {
		t.Errorf("the successor is there since %d, and the copy since %d: want %d, and later", since("db-2"), since("copy"), first)
	}

	t.Log("an error is no removal")
	d.with(func() { d.noList = true })
	change("destroy", "run", "")
	if n.containers.readNames(t.Context()) == nil {
		t.Error("the list has not failed")
	}
	n.claimsAre(all...)
	d.with(func() { d.noList = false })
	n.claimsAre(all[:2]...)
}
