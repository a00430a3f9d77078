package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"nodenet/api"
	"nodenet/daemon/diag/describe"
	"nodenet/spec"
)

func (c *cli) serviceCmd() *cobra.Command {
	return group(&cobra.Command{Use: "service", Aliases: []string{"svc"}, Short: "Services: one address, many backends"},
		c.serviceAddCmd(), c.serviceSetCmd(),
		remove(c, "rm SERVICE", "Remove a service that was added with a command", api.PathServices,
			func(args []string) (string, error) { return fullName(args[0]), nil }),
		show(c, "ls", "List the services", api.PathServices, serviceTable),
		verb(c, reader(&cobra.Command{
			Use:   "show SERVICE",
			Short: "Show a service with its backends: weight, health, connections",
		}), func(ctx context.Context, d *api.Client, args []string) (api.Service, error) {
			return d.Service(ctx, serviceCalled(ctx, d, args[0]))
		}, dated(serviceDetail)),
		c.serviceBackendCmd(), c.serviceWeightCmd(), c.serviceDrainCmd())
}

func (c *cli) serviceAddCmd() *cobra.Command {
	cmd := guarded(writer(&cobra.Command{
		Use:   "add NAME[.NAMESPACE]",
		Short: "Add a service for the whole cluster, or replace it",
		Long: `Add a service for the whole cluster, or replace it. The flags are the directives of
a service block in a Nodefile. NAME=PORT is a port with a name, ADDR=N a backend
with a weight. A service that is replaced keeps none of its settings, and the loss of
a protection such as --source needs --drop. 'nodectl service set' changes one setting.`,
		Example: `  nodectl service add web.apps --port 80:8080 --select app=web
  nodectl service add db --port mysql=3306 --backend 10.244.1.2 --vip 10.103.132.104 --check tcp
  nodectl service add www.apps --port 80 --select app=web --node-port 30080
  nodectl service add shop.apps --port 80 --select app=shop --check "http /healthz" --check-interval 5s --slow-start 30s
  nodectl service add rtp --port 6000-6010/udp --select app=rtp --balance maglev --address 192.0.2.200 --announce
  nodectl service add six --port 80 --select app=web --families ipv6
  nodectl service add mail --external mail.example.com`,
	}))
	read := settingFlags(cmd.Flags(), spec.ServiceSettings, "")
	return verb(c, cmd, func(ctx context.Context, d *api.Client, args []string) (api.Service, error) {
		var s spec.Service
		s.Name, s.Namespace = spec.SplitName(args[0])
		if err := read(&s); err != nil {
			return api.Service{}, err
		}
		if len(s.Ports) == 0 && s.External == "" && !s.Headless {
			return api.Service{}, usagef("service %s: missing --port [NAME=]PORT[-LAST][:TARGET][/PROTO]", args[0])
		}
		return add[api.Service](ctx, c, d, api.PathServices, "SERVICE", fullName(args[0]), s)
	}, one(serviceTable))
}

// fullName is NAME.NAMESPACE of NAME[.NAMESPACE].
func fullName(arg string) string {
	name, namespace := spec.SplitName(arg)
	return name + "." + namespace
}

func serviceDetail(w io.Writer, s api.Service, now time.Time) {
	fmt.Fprintf(w, "service\t%s.%s\n", s.Name, s.Namespace)
	vip := describe.VIP(&s)
	switch {
	case s.VIP6.IsValid() && s.VIP.IsValid():
		vip += " " + s.VIP6.String()
	case s.VIP6.IsValid():
		vip = s.VIP6.String()
	}
	fmt.Fprintf(w, "vip\t%s\n", vip)
	fmt.Fprintf(w, "ports\t%s\n", describe.Ports(s.Ports))
	for _, d := range spec.Print(&s.Service, spec.ServiceSettings) {
		if d.Name != "vip" && d.Name != "port" {
			fmt.Fprintf(w, "%s\t%s\n", strings.ReplaceAll(d.Name, "_", " "), cmp.Or(settingText(&d), "yes"))
		}
	}
	fmt.Fprintf(w, "from\t%s\n", s.Source)
	fmt.Fprintf(w, "ready\t%d/%d\n", s.Ready, s.Total)
	for _, a := range s.Announced {
		fmt.Fprintf(w, "address\t%s\n", announcementText(&a))
	}
	if len(s.Backends) == 0 {
		return
	}
	fmt.Fprintln(w)
	row(w, "BACKEND", "PORTS", "NAME", "NODE", "ZONE", "WEIGHT", "READY", "CONNS", "")
	for i := range s.Backends {
		b := &s.Backends[i]
		ports := make([]string, len(b.Ports))
		for i, p := range b.Ports {
			if ports[i] = fmt.Sprint(p.Port); p.Port == 0 {
				ports[i] = "none"
			}
		}
		row(w, b.Addr, strings.Join(ports, " "), b.Name, b.Node, b.Zone, weightText(b), readyText(b), b.Conns,
			backendNote(b, now))
	}
	if from := countedOn(&s); from != "" {
		fmt.Fprintf(w, "\nconnections counted on %s\n", from)
	}
}

// countedOn names the nodes that all of a service's connections come from.
func countedOn(s *api.Service) string {
	seen := map[string]bool{}
	for _, b := range s.Backends {
		for _, n := range b.ConnsFrom {
			seen[n] = true
		}
	}
	return strings.Join(slices.Sorted(maps.Keys(seen)), " ")
}

func weightText(b *api.ServiceBackend) string {
	switch {
	case b.Weight == 0:
		return ""
	case b.Share > 0 && b.Share < 100:
		return fmt.Sprintf("%d (%d %%)", b.Weight, b.Share)
	}
	return fmt.Sprint(b.Weight)
}

func readyText(b *api.ServiceBackend) string {
	switch {
	case b.Ready:
		return "yes"
	case b.Draining && !b.Failed:
		return "draining"
	}
	return "no"
}

// backendNote is the reason why a backend is not ready, the result of its check, and
// the end of its drain.
func backendNote(b *api.ServiceBackend, now time.Time) string {
	var notes []string
	if b.Why != "" && b.Why != "draining" { // see readyText
		notes = append(notes, b.Why)
	}
	if b.Health == "ok" {
		notes = append(notes, "healthy")
	}
	if len(notes) > 0 && b.Since != 0 {
		notes[len(notes)-1] += " for " + age(now, b.Since)
	}
	if b.Ready && b.PathFault != "" {
		notes = append(notes, "avoided, last resort: "+b.PathFault)
	}
	if b.Ejected != "" {
		notes = append(notes, "ejected from "+b.Ejected)
	}
	if len(b.Via) > 0 {
		notes = append(notes, "through "+strings.Join(b.Via, " or "))
	}
	if b.By != "" {
		notes = append(notes, "checked by "+b.By)
	}
	if b.Draining && b.Until != 0 && !b.Failed {
		notes = append(notes, "remaining connections are reset in "+cmp.Or(left(now, b.Until), "0s"))
	}
	return strings.Join(notes, ", ")
}

// announcementText describes which node answers ARP for an external address.
func announcementText(a *api.Announcement) string {
	text := a.Addr.String()
	switch {
	case a.Node == "":
		return fmt.Sprintf("%s announced by no node: %s", text, a.Problem)
	case !a.Here:
		text += " announced by " + a.Node
	case a.State == "announced":
		text += fmt.Sprintf(" announced by %s (this node), %s at %s", a.Node, a.MAC, a.Device)
	case a.State == "in use by another host":
		text += fmt.Sprintf(" not taken by %s (this node)", a.Node)
	case a.To != "":
		text += fmt.Sprintf(" %s to %s by %s (this node)", a.State, a.To, a.Node)
	default:
		text += fmt.Sprintf(" %s at %s (this node)", a.State, a.Node)
	}
	if a.Problem != "" {
		text += ": " + a.Problem
	}
	return text
}
