package growth

import (
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"nodenet/api"
	"nodenet/internal/base/netns"
	"nodenet/internal/lab"
	"nodenet/spec"
	"nodenet/test/harness/scenario"
)

// kind is a row of the table: one kind of record, and one way by which it gets to the daemon.
type kind struct {
	name  string
	n     int    // the smaller number of records
	start string // the first Nodefile, in which FILE stands for daemon.file; empty: pods
	head  string // the text of that file at the start

	// One of these is set.
	nodefile func(n int) string                  // blocks that are added to the Nodefile
	command  func(d *daemon, i int) error        // adds one record
	prepare  func(d *daemon, n int) func() error // returns what adds all records
}

var kinds = []kind{
	{name: "reserve lines", n: 500, nodefile: func(n int) string {
		return "network vms 10.50.0.0/16 {\n overlay none\n dhcp {\n" + repeat(n, func(i int) string {
			return fmt.Sprintf("reserve %s 52:54:00:00:%02x:%02x\n", addr(10, 50, i), i>>8, i&255)
		}) + "}\n}\n"
	}},
	{name: "services", n: 1000, nodefile: services},
	{name: "backends of a service", n: 100, nodefile: func(n int) string {
		return "service web {\n port 80\n" +
			repeat(n, func(i int) string { return fmt.Sprintf("backend %s\n", addr(172, 20, i)) }) + "}\n"
	}},
	{name: "web routes", n: 500, nodefile: func(n int) string { return services(1) + routes(n, 1) }},
	{name: "policies", n: 100, nodefile: policies},
	{name: "services with routes and policies", n: 100, nodefile: func(n int) string {
		return services(n) + routes(n, n) + policies(n)
	}},
	{name: "published ports", n: 500, nodefile: func(n int) string {
		return repeat(n, func(i int) string { return fmt.Sprintf("publish %d 10.244.0.9:80\n", port(i)) })
	}},
	{name: "networks", n: 10, nodefile: func(n int) string {
		return repeat(n, func(i int) string { return fmt.Sprintf("network net%d 10.%d.0.0/16\n", i, 112+i) })
	}},
	{name: "published ports of a Podman container", n: 100, prepare: podman},
	{name: "DHCP leases", n: 200, start: "network pods 10.244.0.0/16 {\n dhcp\n}\n", prepare: leases},
	{name: "lines of a hosts file", n: 50_000, start: pods + "example.test {\n hosts FILE {\n reload 1s\n }\n}\n",
		prepare: names("%[2]s host%[1]d.example.test\n")},
	{name: "records of a zone", n: 20_000, start: pods + "example.test {\n file FILE {\n reload 1s\n }\n}\n",
		head: "@ SOA ns admin 1 3600 600 86400 60\n", prepare: names("host%d A %s\n")},
	{name: "endpoints by command", n: 100, command: func(d *daemon, i int) error {
		_, err := d.client.Attach(d.Context(), api.AttachRequest{Attachment: spec.Attachment{
			ID: fmt.Sprint("c", i), Name: fmt.Sprint("c", i), Labels: map[string]string{"app": fmt.Sprint("web", i)},
			Interfaces: []spec.Interface{{Name: "eth0", Network: "pods", Mode: spec.ModeIPAM}}}})
		return err
	}},
	{name: "services by command", n: 100, command: func(d *daemon, i int) error {
		_, err := api.Post[api.Service](d.Context(), d.client, api.PathServices, spec.Service{Name: fmt.Sprint("web", i),
			Namespace: "default", Ports: []spec.ServicePort{{Protocol: "tcp", Port: 80}}})
		return err
	}},
	{name: "names by command", n: 100, command: func(d *daemon, i int) error {
		_, err := api.Post[spec.Name](d.Context(), d.client, api.PathNames, spec.Name{
			Name: fmt.Sprintf("host%d.example.test", i), Type: "A", Target: addr(172, 20, i).String()})
		return err
	}},
}

func repeat(n int, text func(i int) string) string {
	var b strings.Builder
	for i := range n {
		b.WriteString(text(i))
	}
	return b.String()
}

// addr is the ith host address in a.b.0.0/16.
func addr(a, b byte, i int) netip.Addr {
	return netip.AddrFrom4([4]byte{a, b, byte(1 + i/250), byte(2 + i%250)})
}

// port leaves gaps, so that the ports form no range.
func port(i int) uint16 { return uint16(10000 + 2*i) }

func services(n int) string { return repeat(n, service) }

func service(i int) string {
	return fmt.Sprintf("service web%d {\n port 80\n backend %s\n}\n", i, addr(172, 20, i))
}

func routes(n, services int) string {
	return repeat(n, func(i int) string { return fmt.Sprintf("ingress web%d.example.test web%d\n", i, i%services) })
}

func policies(n int) string {
	return repeat(n, func(i int) string {
		return fmt.Sprintf("policy p%d {\n select app=web%d\n ingress {\n from labels app=client%d\n port 80\n }\n}\n",
			i, i, i)
	})
}

// podman binds the ports in a process with the name of Podman's monitor, as Podman does, and attaches a
// workload with them.
func podman(d *daemon, n int) func() error {
	program := filepath.Join(d.TempDir(), "conmon")
	d.must(os.Symlink("/bin/sleep", program))
	monitor := exec.Command(program, "infinity")
	var ports []spec.Publish
	d.must(netns.In(d.node.Netns, func() error {
		for i := range n {
			l, err := net.ListenTCP("tcp4", &net.TCPAddr{Port: int(port(i))})
			if err != nil {
				return err
			}
			f, err := l.File()
			l.Close()
			if err != nil {
				return err
			}
			d.Cleanup(func() { f.Close() })
			monitor.ExtraFiles = append(monitor.ExtraFiles, f)
			ports = append(ports, spec.Publish{Protocol: "tcp", HostPort: port(i), Port: 80})
		}
		return nil
	}))
	d.must(monitor.Start())
	d.Cleanup(func() {
		d.must(monitor.Process.Kill())
		_ = monitor.Wait() // it was killed
	})
	for _, f := range monitor.ExtraFiles {
		f.Close() // the monitor is their only owner
	}
	return func() error {
		_, err := d.lab.Attach(d.Context(), 1, lab.WorkloadOptions{Name: "web", Publish: ports})
		return err
	}
}

// leases lets n new clients ask through a relay, 200 in a second.
func leases(d *daemon, n int) func() error {
	d.world.Workload(1, "relay", "")
	return func() error {
		// It fails if a packet was dropped.
		out, err := d.world.Exec(scenario.Machine,
			fmt.Sprintf("ip netns exec relay perfdhcp -4 -r 200 -R %d -n %[1]d -d 10 -W 3000000 -l eth0 10.244.0.1", n))
		if err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		return nil
	}
}

// names adds lines to the file, and waits until its last name is served. line is a format for a number and an address.
func names(line string) func(d *daemon, n int) func() error {
	return func(d *daemon, n int) func() error {
		head, err := os.ReadFile(d.file)
		d.must(err)
		d.must(os.WriteFile(d.file+".new", []byte(string(head)+repeat(n, func(i int) string {
			return fmt.Sprintf(line, i, netip.AddrFrom4([4]byte{10, byte(i >> 16), byte(i >> 8), byte(i)}))
		})), 0o600))
		last := api.DNSQuery{Name: fmt.Sprintf("host%d.example.test.", n-1)}
		return func() error {
			err := os.Rename(d.file+".new", d.file)
			for a := (api.DNSAnswer{}); err == nil && len(a.Answer) == 0; {
				time.Sleep(500 * time.Millisecond)
				a, err = api.Post[api.DNSAnswer](d.Context(), d.client, api.PathDNSQuery, last)
			}
			return err
		}
	}
}
