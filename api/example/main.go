// Command example shows the Go interface of nodenet. It makes a service, and lists all services of the cluster.
// Run it on a node, as root:
//
//	go run ./api/example
package main

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"os"

	"nodenet/api"
	"nodenet/spec"
)

func main() {
	if err := run(context.Background()); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run(ctx context.Context) error {
	client := api.NewClient(cmp.Or(os.Getenv("NODENET_SOCKET"), "/run/nodenet/nodectl.sock"))
	defer client.Close()

	// Get, Post and Delete reach every route. `nodectl service rm example` undoes this request.
	_, err := api.Post[api.Service](ctx, client, api.PathServices, spec.Service{
		Name:     "example",
		Ports:    []spec.ServicePort{{Protocol: "tcp", Port: 80}},
		Explicit: []spec.Backend{{Addr: netip.MustParseAddr("192.0.2.7"), Port: 8080}},
	})
	if err != nil {
		return fmt.Errorf("add the service: %w", err)
	}

	// Common requests have a method.
	services, err := client.Services(ctx)
	if err != nil {
		return fmt.Errorf("list the services: %w", err)
	}
	for _, s := range services {
		fmt.Printf("%s.%s has the address %s, and %d of %d backends are ready\n", s.Name, s.Namespace, s.VIP, s.Ready, s.Total)
	}
	return nil
}
