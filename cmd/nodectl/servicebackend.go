package main

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"nodenet/api"
	"nodenet/spec"
	"nodenet/spec/word"
)

func (c *cli) serviceBackendCmd() *cobra.Command {
	var weight int
	add := writer(&cobra.Command{
		Use:   "add SERVICE ADDR[:PORT]",
		Short: "Add a backend, or change its weight",
		Long: `Add a backend by its address, or change its weight. If the address belongs to a
workload, the backend is removed with that workload. In a cluster that spans sites,
ADDR[:PORT]@NODE is an address at the site of that node.`,
		Example: `  nodectl service backend add db.apps 192.0.2.7:3306
  nodectl service backend add db.apps 192.0.2.8 --weight 10`,
	})
	add.Flags().IntVar(&weight, "weight", 0, "share of connections, 1 to 256 (default 1)")
	return group(&cobra.Command{Use: "backend", Short: "Backends by address, outside of nodenet or without labels"},
		c.changeBackend(add, func(q *api.BackendChange) error {
			if add.Flags().Changed("weight") && (weight < 1 || weight > spec.MaxWeight) {
				return usagef("--weight %d: want 1 to %d", weight, spec.MaxWeight)
			}
			q.Backend.Weight = cmp.Or(weight, q.Backend.Weight)
			return nil
		}),
		c.changeBackend(writer(&cobra.Command{
			Use:   "rm SERVICE ADDR[:PORT]",
			Short: "Remove a backend that was added with a command",
		}), func(q *api.BackendChange) error { q.Remove = true; return nil }))
}

// changeBackend is a verb with the arguments SERVICE ADDR[:PORT], whose request
// complete finishes.
func (c *cli) changeBackend(cmd *cobra.Command, complete func(*api.BackendChange) error) *cobra.Command {
	return verb(c, cmd, func(ctx context.Context, d *api.Client, args []string) (s api.Service, err error) {
		q := api.BackendChange{Service: fullName(args[0])}
		backend, err := withAddress(ctx, d, args[1])
		if err != nil {
			return s, err
		}
		if q.Backend, err = spec.ParseBackend(backend); err != nil {
			return s, usagef("backend %v", err)
		}
		if err := complete(&q); err != nil {
			return s, err
		}
		var before api.Service
		if !q.Remove {
			before, _ = localService(ctx, d, q.Service) // the request that follows reports any fault
		}
		if s, err = api.Post[api.Service](ctx, d, api.PathBackends, q); err != nil {
			return s, err
		}
		if slices.ContainsFunc(before.Backends, func(b api.ServiceBackend) bool {
			return b.Endpoint == "" && b.Addr == q.Backend.Addr && b.Port == q.Backend.Port
		}) {
			fmt.Fprintf(c.err, "replaced backend %s of service %s\n", args[1], q.Service)
		}
		return s, nil
	}, one(serviceTable))
}

func (c *cli) serviceWeightCmd() *cobra.Command {
	return verb(c, writer(&cobra.Command{
		Use:   "weight SERVICE BACKEND N|default",
		Short: "Change a backend's share of new connections",
		Long: `Change a backend's share of new connections: a backend with weight N, from 1 to 256,
gets N times as many as one with weight 1. Existing connections stay. With default
the declared weight applies again.

BACKEND is the name, ID or address of an endpoint, or an address with its port.`,
		Example: `  nodectl service weight web.apps web-canary 1
  nodectl service weight web.apps web-1 99
  nodectl service weight web.apps 10.244.1.2 default`,
	}), func(ctx context.Context, d *api.Client, args []string) (s api.Service, err error) {
		weight := 0
		if args[2] != "default" {
			if weight, err = word.Number(args[2], 1, spec.MaxWeight); err != nil {
				return s, usagef("weight %s: want 1 to %d, or default", args[2], spec.MaxWeight)
			}
		}
		return api.Post[api.Service](ctx, d, api.PathAdmin,
			api.AdminRequest{Service: serviceCalled(ctx, d, args[0]), Backend: args[1], Weight: &weight})
	}, dated(serviceDetail))
}

// drainEvery is how often a drain counts the remaining connections.
const drainEvery = time.Second

func (c *cli) serviceDrainCmd() *cobra.Command {
	var q api.AdminRequest
	var undo, detach bool
	cmd := writer(&cobra.Command{
		Use:   "drain SERVICE BACKEND",
		Short: "Send a backend no new connections and wait until the old ones end",
		Long: `Send a backend no new connections, unless the service has no other backend, and
print the number of remaining connections until there are none. After --deadline
they are reset. The drain continues if you interrupt the command; --undo ends it.

BACKEND is the name, ID or address of an endpoint, or an address with its port.`,
		Example: `  nodectl service drain web.apps web-1 --deadline 5m
  nodectl service drain web.apps web-1 --undo`,
		RunE: func(cmd *cobra.Command, args []string) error {
			if undo && q.Deadline != 0 {
				return usagef("--undo and --deadline are mutually exclusive")
			}
			drain := !undo
			q.Service, q.Backend, q.Drain = serviceCalled(cmd.Context(), c.client(), args[0]), args[1], &drain
			s, err := api.Post[api.Service](cmd.Context(), c.client(), api.PathAdmin, q)
			if err != nil {
				return err
			}
			if drain && !detach && c.output != "json" {
				return c.watchDrain(cmd.Context(), q)
			}
			return printAnswer(c, s, dated(serviceDetail))
		},
	})
	duration(cmd, &q.Deadline, "deadline", time.Second, 365*24*time.Hour, "reset remaining connections after this time "+
		"(default: never)")
	cmd.Flags().BoolVar(&undo, "undo", false, "use the backend again")
	cmd.Flags().BoolVar(&detach, "detach", false, "do not wait for the connections to end")
	return cmd
}

// watchDrain prints how many connections a backend has left, whenever that
// changes, until there are none or it is over.
func (c *cli) watchDrain(ctx context.Context, q api.AdminRequest) error {
	tick := time.NewTicker(drainEvery)
	defer tick.Stop()
	last := ""
	for {
		s, err := c.client().Service(ctx, q.Service)
		if err != nil {
			return err
		}
		line, done := drainLine(findBackend(&s, q.Backend), time.Now())
		if count, _, _ := strings.Cut(line, ","); count != last {
			fmt.Fprintln(c.out, line)
			last = count
		}
		if done {
			return nil
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// drainLine describes the state of a drain, and reports whether it is over. Parts
// that differ from second to second come after the first comma.
func drainLine(b *api.ServiceBackend, now time.Time) (line string, done bool) {
	switch {
	case b == nil:
		return "the backend was removed", true
	case !b.Draining && !b.Failed:
		return "the drain was undone", true
	case b.Failed && b.Until != 0 && left(now, b.Until) == "":
		return "deadline reached: remaining connections were reset", true
	case b.Conns == nil:
		return "connections cannot be counted here: see 'nodectl service show' on the backend's node", true
	case *b.Conns == 0:
		return "no connections left, counted on " + strings.Join(b.ConnsFrom, " "), true
	}
	line = word.Count(*b.Conns, "connection") + " left"
	if b.Until != 0 {
		line += ", " + cmp.Or(left(now, b.Until), "0s") + " to the deadline"
	}
	return line + ", counted on " + strings.Join(b.ConnsFrom, " "), false
}

// findBackend finds a backend by name, ID or address, as the node does; nil: it was
// removed.
func findBackend(s *api.Service, text string) *api.ServiceBackend {
	for i := range s.Backends {
		b := &s.Backends[i]
		if b.Name == text || b.Name+"."+s.Namespace == text || slices.Contains(b.Names, text) || b.Endpoint == text ||
			b.Addr.String() == text || b.Port != 0 &&
			netip.AddrPortFrom(b.Addr, b.Port).String() == text {
			return b
		}
	}
	return nil
}
