package docker

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"time"

	"nodenet/api"
)

// anyAnswer holds what dockerd looks for in the answers to the calls that Cleanup causes.
var anyAnswer = map[string]any{
	"Implements": []string{"NetworkDriver", "IpamDriver"}, "Scope": "local", "ConnectivityScope": "global",
	"LocalDefaultAddressSpace": addressSpace, "GlobalDefaultAddressSpace": addressSpace,
}

// Cleanup removes our networks from this host's Docker while the daemon with the control
// socket does not run. dockerd asks the driver about each, so there is one for that long.
// Without a driver it waits for more than a minute, and once nodenet is not installed any
// more it keeps such a network for ever. The cluster's networks stay.
func Cleanup(ctx context.Context, control string) (done []string, _ error) {
	c := newClient(apiSocket(control))
	var list []dockerNetwork
	err := c.call(ctx, http.MethodGet, "/networks", nil, nil, &list)
	list = slices.DeleteFunc(list, func(n dockerNetwork) bool {
		return n.Driver != Driver && n.Labels[placeholderLabel] == ""
	})
	if api.IsDown(err) || err == nil && len(list) == 0 {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	driver, err := serveAnyAnswer(control)
	if err != nil {
		return nil, err
	}
	defer driver.Close()
	for _, n := range list {
		if err := c.call(ctx, http.MethodDelete, "/networks/"+n.ID, nil, nil, nil); err != nil {
			done = append(done, fmt.Sprintf("not the network %s of Docker: %v", n.Name, err)) // it has containers
			continue
		}
		done = append(done, "network "+n.Name+" of Docker")
	}
	return done, nil
}

// Disconnect takes containers off our networks, while the daemon does not run. Those with a network of another driver get
// their default route and ports back, and can start without ours. A running one would keep Cleanup from removing its
// network, for whose driver Docker then waits at each start. Other containers stay, for a later installation.
func Disconnect(ctx context.Context, control string) (done []string, _ error) {
	c := newClient(apiSocket(control))
	var networks []dockerNetwork
	err := c.call(ctx, http.MethodGet, "/networks", nil, nil, &networks)
	if api.IsDown(err) {
		return nil, nil
	}
	containers, errList := c.allContainers(ctx)
	if err := errors.Join(err, errList); err != nil {
		return nil, err
	}
	driver, err := serveAnyAnswer(control)
	if err != nil {
		return nil, err
	}
	defer driver.Close()
	for _, container := range containers {
		ours := slices.DeleteFunc(slices.Clone(networks), func(n dockerNetwork) bool {
			_, on := container.NetworkSettings.Networks[n.Name]
			return !on || n.Driver != Driver
		})
		hasOther := len(ours) < len(container.NetworkSettings.Networks)
		for _, n := range ours {
			err := errors.New("it has no network of Docker's own")
			if hasOther || !container.isStopped() {
				request := struct{ Container string }{container.ID}
				err = c.call(ctx, http.MethodPost, "/networks/"+n.ID+"/disconnect", nil, request, nil)
			}
			line := fmt.Sprintf("container %s is disconnected from %s", container.name(), n.Name)
			if !hasOther {
				line += ", and needs another network"
			}
			if err != nil {
				line = fmt.Sprintf("container %s stays on %s, which needs nodenet: %v", container.name(), n.Name, err)
			}
			done = append(done, line)
		}
	}
	return done, nil
}

// serveAnyAnswer takes the place of the daemon's driver.
func serveAnyAnswer(control string) (*http.Server, error) {
	path := pluginSocket(control)
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return nil, fmt.Errorf("create the directory of the driver's socket: %w", err)
	}
	os.Remove(path) // one that the daemon left
	l, err := net.Listen("unix", path)
	if err != nil {
		return nil, fmt.Errorf("open the socket of Docker's network driver: %w", err)
	}
	srv := &http.Server{Handler: fixed(anyAnswer), ConnContext: withUser, ReadHeaderTimeout: 5 * time.Second}
	go srv.Serve(l) //nolint:errcheck // until Close
	return srv, nil
}
