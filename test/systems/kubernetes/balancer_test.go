package kubernetes

import (
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"nodenet/test/harness/kube"
	"nodenet/test/harness/needs"
	"nodenet/test/harness/scenario"
	"nodenet/test/harness/servers"
)

// The steps build on each other. The LAN's other machine is the client, the BGP router, and a backend for UDP.
func TestSystemBalancersAndBoundary(t *testing.T) {
	s := scenario.New(t)
	c := kube.Boot(s, servers.Package(t), kube.Options{Nodes: 2, DockerHosts: 1})
	w := world{Cluster: c, s: s, server1: c.Nodes[0], server2: c.Nodes[1], box: c.DockerHosts[0]}
	w.box.Run("nodectl runtime setup --restart")
	w.startEcho()
	w.peerWithRouter(w.server1, w.server2)
	c.Control.Run("nodectl kubernetes manifest | kubectl apply -f -; nodectl kubernetes setup")
	w.nodeBeforeItsSetUp()
	c.SetUp("--pool 192.168.1.200-192.168.1.209")
	w.server1.Run(`kubectl -n kube-system patch configmap nodenet -p '{"data": {"pool.routed": "198.51.100.8/29"}}'`)
	c.Apply(kube.Pod("default", "web", w.server2))

	w.sharedAddresses()
	w.hostKeepsItsPorts()
	w.slicesPublishNoHost()
}

// nodeBeforeItsSetUp is part of Kubernetes by its kubelet, so it may have an endpoint.
func (w world) nodeBeforeItsSetUp() {
	w.server2.Run("mkdir -p /srv/www; echo worker >/srv/www/index.html; systemd-run -u low busybox httpd -f -p 8003 -h /srv/www")
	w.applySlice("worker", w.server2.Addr, "port: 8003")
	w.Apply(`{apiVersion: v1, kind: Service, metadata: {name: worker}, spec: {type: NodePort, ports: [{port: 80, nodePort: 31200}]}}`)
	w.onLAN("worker", "http://192.168.1.11:31200")
}

// peerWithRouter starts BIRD on the LAN's other machine, and gives some nodes a session with it.
func (w world) peerWithRouter(nodes ...*servers.Server) {
	t := w.s.T()
	w.s.File("bird.conf", `protocol device { }
		protocol kernel { ipv4 { export all; }; }
		protocol bgp { local as 65000; neighbor range 192.168.1.0/24 as 65001; ipv4 { import all; export none; }; }`)
	router := w.Client(needs.Program(t, "/usr/sbin/bird"), "-f", "-c", w.s.Dir()+"/bird.conf", "-s", w.s.Dir()+"/ctl")
	if err := router.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = router.Process.Kill()
		_ = router.Wait()
	})
	for _, srv := range nodes {
		srv.Run(`printf 'bgp {\n as 65001\n peer 192.168.1.1 as 65000\n}\n' >>/etc/nodenet/Nodefile; systemctl restart nodenet`)
	}
}

func (w world) startEcho() {
	conn, err := w.ListenPacket("192.168.1.1:7007")
	if err != nil {
		w.s.T().Fatal(err)
	}
	w.s.T().Cleanup(func() { conn.Close() })
	go func() {
		buf := make([]byte, 64)
		for {
			n, from, err := conn.ReadFrom(buf)
			if err != nil {
				return
			}
			_, _ = conn.WriteTo(buf[:n], from) // the client asks again
		}
	}()
}

// echoes waits for the reply to a datagram for port 80 of an address.
func (w world) echoes(addr string) {
	w.s.T().Helper()
	w.s.Eventually("an echo from "+addr, servers.Soon, func() error {
		conn, err := w.Dial(w.s.T().Context(), "udp", addr+":80")
		if err != nil {
			return err
		}
		defer conn.Close()
		_ = conn.SetDeadline(time.Now().Add(time.Second))
		if _, err = conn.Write([]byte("hello")); err == nil {
			_, err = conn.Read(make([]byte, 64))
		}
		return err
	})
}

// applyHalf creates the LoadBalancer NAME-tcp for the pod, or NAME-udp for the echo. Both ask to share an address.
func (w world) applyHalf(name, protocol, annotation string) {
	spec := "selector: {app: web}, ports: [{port: 80}]"
	if protocol == "udp" {
		spec = "ports: [{port: 80, protocol: UDP}]"
		w.applySlice(name+"-udp", "192.168.1.1", "port: 7007, protocol: UDP")
	}
	w.Apply(fmt.Sprintf(`{apiVersion: v1, kind: Service, metadata: {name: %s-%s,
		annotations: {metallb.io/allow-shared-ip: %[1]s, metallb.universe.tf/%[3]s}}, spec: {type: LoadBalancer, %s}}`,
		name, protocol, annotation, spec))
}

func (w world) applySlice(service, addr, port string) {
	w.Apply(fmt.Sprintf(`{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, addressType: IPv4, metadata: {name: %s,
		labels: {kubernetes.io/service-name: %[1]s}}, endpoints: [{addresses: [%s]}], ports: [{name: "", %s}]}`, service, addr, port))
}

func (w world) hasAddress(service, addr string) {
	w.s.T().Helper()
	w.server1.Until(fmt.Sprintf(`[ "$(kubectl get service %s -o 'jsonpath={.status.loadBalancer.ingress[*].ip}')" = "%s" ]`, service, addr))
}

const ask205 = "loadBalancerIPs: 192.168.1.205"

func (w world) sharedAddresses() {
	for _, c := range []struct{ name, annotation, addr string }{
		{"routed", "address-pool: routed", "198.51.100.8"},
		{"lan", ask205, "192.168.1.205"},
	} {
		for _, protocol := range []string{"tcp", "udp"} {
			w.applyHalf(c.name, protocol, c.annotation)
			w.hasAddress(c.name+"-"+protocol, c.addr)
		}
		w.onLAN("web", "http://"+c.addr)
		w.echoes(c.addr)
	}
	w.oneNodeAnswersARP("192.168.1.205")
	w.server1.Run("kubectl delete service routed-tcp")
	for _, srv := range w.Servers {
		srv.Until("! nodectl service ls | grep routed-tcp")
	}
	w.echoes("198.51.100.8")
	w.box.Until("nodectl status | grep -E '^kubernetes +ok'")
}

func (w world) oneNodeAnswersARP(addr string) {
	w.s.T().Helper()
	var replies string
	for _, srv := range w.Servers {
		replies += srv.Run("busybox arping -b -c 2 -w 2 -I eth0 " + addr + " || true") // the holder gets no reply
	}
	macs := regexp.MustCompile(`\[[0-9a-f:]+\]`).FindAllString(replies, -1)
	if slices.Sort(macs); len(slices.Compact(macs)) != 1 {
		w.s.T().Errorf("want replies of one node for %s:\n%s", addr, replies)
	}
}

func (w world) hostKeepsItsPorts() {
	const serve = "systemd-run -u %s busybox httpd -f -p %d -h /srv/www"
	w.box.Run("mkdir -p /srv/www; echo host >/srv/www/index.html")
	w.box.Run(fmt.Sprintf(serve, "low", 8000) + "; " + fmt.Sprintf(serve, "first", 31001))
	w.server1.Run("mkdir -p /srv/www; echo control >/srv/www/index.html; " + fmt.Sprintf(serve, "low", 8001))
	w.onLAN("host", "http://192.168.1.13:31001")
	w.Apply(`{apiVersion: v1, kind: Service, metadata: {name: ports}, spec: {type: NodePort, selector: {app: web},
		externalIPs: [192.168.1.13, 192.168.1.12], ports: [{name: a, port: 8000, targetPort: 80, nodePort: 31001},
		{name: b, port: 2, targetPort: 80, nodePort: 31002}, {name: c, port: 3, targetPort: 80, nodePort: 31003}]}}`)
	for _, at := range []string{"13:31002", "13:31003", "12:31001", "12:8000"} {
		w.onLAN("web", "http://192.168.1."+at)
	}
	w.onLAN("host", "http://192.168.1.13:31001")
	w.onLAN("host", "http://192.168.1.13:8000")
	w.box.Until("nodectl status | grep 'ports does not get its address 192.168.1.13, because the node server3 outside Kubernetes'")
	w.box.Until("nodectl status | grep 'node port 31001/tcp of service ports.default is not in use: it is kept for busybox'")

	// A program and a container come later.
	w.box.Run(fmt.Sprintf(serve, "later", 31002))
	w.box.Run("docker run -d --name db --network pods -p 31003:80 bb sh -c 'echo container >/tmp/index.html; exec httpd -f -h /tmp'")
	w.onLAN("host", "http://192.168.1.13:31002")
	w.onLAN("container", "http://192.168.1.13:31003")

	// The address of a machine that nodenet does not know is taken only on the nodes of Kubernetes.
	listener, err := w.Listen("192.168.1.1:8002")
	if err != nil {
		w.s.T().Fatal(err)
	}
	defer listener.Close()
	go func() {
		_ = http.Serve(listener, http.HandlerFunc(func(rw http.ResponseWriter, _ *http.Request) { fmt.Fprintln(rw, "machine") }))
	}()
	w.Apply(`{apiVersion: v1, kind: Service, metadata: {name: machine}, spec: {selector: {app: web}, externalIPs: [192.168.1.1],
		ports: [{port: 8002, targetPort: 80}]}}`)
	w.server1.Until("curl -sm 2 http://192.168.1.1:8002 | grep web")
	w.box.Until("docker exec db " + fetch + "machine:8002 | grep web")
	w.s.Want(w.box.Run("curl -sm 2 http://192.168.1.1:8002"), "machine")
	w.s.Want(w.box.Run("docker exec db "+fetch+"http://192.168.1.1:8002"), "machine")
	w.server1.Run("kubectl delete service ports machine")
}

func (w world) slicesPublishNoHost() {
	container := strings.TrimSpace(w.box.Run("docker inspect -f '{{.NetworkSettings.Networks.pods.IPAddress}}' db"))
	for i, c := range []struct{ name, addr, port, reply string }{
		{"control", "192.168.1.11", "8001", "control"},
		{"host", "192.168.1.13", "8000", "host"},
		{"container", container, "80", "container"},
	} {
		w.applySlice(c.name, c.addr, "port: "+c.port)
		w.Apply(fmt.Sprintf(`{apiVersion: v1, kind: Service, metadata: {name: %s}, spec: {type: NodePort,
			ports: [{port: 80, nodePort: 3110%d}]}}`, c.name, i))
		url := fmt.Sprint("http://192.168.1.12:3110", i)
		if c.name != "control" {
			grant := "nodectl service backend add " + c.name + ".default " + c.addr + ":" + c.port
			w.server2.Until("nodectl status | grep -F '" + grant + "'")
			w.onLAN("curl: (7)", url)
			w.server2.Run(grant)
		}
		w.onLAN(c.reply, url)
	}
	w.box.Until("nodectl status | grep -E '^kubernetes +ok'")
}
