package docker

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
)

// A stopped container has its networks by their IDs. A network that was removed from Docker, by a prune
// or by us, comes back with a new ID, and the container could never start again. Connecting it anew
// replaces the old entry in one step.

// connection is what a person has chosen for a container on a network. It goes back to Docker as it came.
// The MAC is not among it: Docker 26 ignores one for a container that does not run.
type connection struct {
	IPAMConfig, Links, Aliases, DriverOpts, GwPriority json.RawMessage `json:",omitempty"`
}

// reconnect connects stopped containers to the networks that have replaced theirs.
func (p *pass) reconnect(ctx context.Context) {
	for _, c := range p.all {
		for name, n := range c.NetworkSettings.Networks {
			now := p.have[name]
			if !c.isStopped() || now.Driver != Driver || n.NetworkID == "" || n.NetworkID == now.ID {
				continue
			}
			switch err := p.connectAgain(ctx, c.ID, now); {
			case err == nil:
				p.Log.Info("connected a stopped container to its network again", "container", c.name(), "network", name)
			case statusOf(err) != http.StatusNotFound:
				p.warn("container "+c.ID+name, fmt.Sprintf("container %s cannot start, because network %s was made anew "+
					"and it cannot be connected (%v): make the container again", c.name(), name, err))
			}
		}
	}
}

func (p *pass) connectAgain(ctx context.Context, id string, nw dockerNetwork) error {
	var c struct {
		NetworkSettings struct{ Networks map[string]connection }
	}
	if err := p.client.call(ctx, http.MethodGet, "/containers/"+id+"/json", nil, nil, &c); err != nil {
		return err
	}
	was, ok := c.NetworkSettings.Networks[nw.Name]
	if !ok {
		return nil // somebody has just disconnected it
	}
	return p.client.call(ctx, http.MethodPost, "/networks/"+nw.ID+"/connect", nil, struct {
		Container      string
		EndpointConfig connection
	}{id, was}, nil)
}
