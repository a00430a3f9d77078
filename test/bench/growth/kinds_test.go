package growth

import (
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"nodenet/api"
	"nodenet/internal/base/netns"
	"nodenet/internal/lab"
	"nodenet/spec"
)

// kind is a row of the table: one kind of record, and one way by which it gets to the daemon.
type kind struct {
	name string
	n    int // the smaller number of records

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
	{name: "endpoints by command", n: 100, command: func(d *daemon, i int) error {
		_, err := d.client.Attach(d.Context(), api.AttachRequest{Attachment: spec.Attachment{
			ID: fmt.Sprint("c", i), Name: fmt.Sprint("c", i), Labels: map[string]string{"app": fmt.Sprint("web", i)},
			Interfaces: []spec.Interface{{Name: "eth0", Network: "pods", Mode: spec.ModeIPAM}}}})
		return err
	}},
	{name: "services by command", n: 100, command: func(d *daemon, i int) error {
		_, err := d.client.AddService(d.Context(), api.ServiceSpec{Name: fmt.Sprint("web", i), Namespace: "default",
			Ports: []spec.ServicePort{{Protocol: "tcp", Port: 80}}})
		return err
	}},
	{name: "names by command", n: 100, command: func(d *daemon, i int) error {
		_, err := d.client.AddName(d.Context(), api.Name{Name: fmt.Sprintf("host%d.example.test", i), Type: "A",
			Target: addr(172, 20, i).String()})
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

func services(n int) string {
	return repeat(n, func(i int) string {
		return fmt.Sprintf("service web%d {\n port 80\n backend %s\n}\n", i, addr(172, 20, i))
	})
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
