package kubernetes

import (
	"fmt"
	"net/http"
	"net/netip"
	"os"
	"testing"

	"nodenet/internal/state"
	"nodenet/spec"
)

// attach stores the endpoint of a new pod, as package attach does.
func (r *rig) attach(name, uid, addr string) func() string {
	a := spec.Attachment{ID: name, Kind: state.EndpointCNI, Namespace: "apps", Name: name,
		Labels: map[string]string{spec.LabelPodUID: uid}, Interfaces: []spec.Interface{{Mode: spec.ModeBridge}}}
	r.watcher.Complete(r.t.Context(), &a)
	e := state.Endpoint{ID: name + "/eth0", Kind: a.Kind, Namespace: a.Namespace, Name: a.Name, Labels: a.Labels, Ports: a.Ports,
		Ready: true, Addrs: []netip.Addr{netip.MustParseAddr(addr)}}
	if r.watcher.LabelsFollow(&a) {
		e.Container = &state.Container{Pending: true}
	}
	r.Endpoint(e)
	return func() string {
		e := r.View().Endpoint(r.Self, e.ID)
		return fmt.Sprintf("%q %v %v closed=%t %s", e.Name, e.Labels, e.Ports, e.IsClosedPod(), e.Why)
	}
}

func TestPodsGetTheirLabels(t *testing.T) {
	r := newRig(t, "")
	r.api.put("pods", "apps/web", `metadata: {uid: u1, labels: {app: web, nodenet.io/service: db}},
		spec: {containers: [{ports: [{name: http, containerPort: 80}, {containerPort: 81}]}],
		initContainers: [{ports: [{name: gone, containerPort: 1}]}, {restartPolicy: Always, ports: [{name: log, containerPort: 2, protocol: UDP}]}]}`)
	r.sync()
	web := r.attach("web", "u1", "10.244.0.2")
	r.awaitText(`"web" map[app:web kubernetes.nodenet/pod:true] [{http tcp 80} {log udp 2}] closed=false Kubernetes reports it as not ready`, web)

	// After a restart of the daemon, its address identifies the pod.
	r.stop()
	r.api.put("pods", "apps/web", `metadata: {uid: u1, labels: {app: new}},
		status: {podIPs: [{ip: 10.244.0.2}], conditions: [{type: Ready, status: "True"}]}`)
	r.sync()
	r.awaitText(`"web" map[app:new kubernetes.nodenet/pod:true] [] closed=false `, web)

	r.Endpoint(state.Endpoint{ID: "container/eth0", Kind: state.EndpointDocker, Namespace: "apps", Name: "db"})
	r.api.put("pods", "apps/db", `metadata: {uid: mirror, annotations: {kubernetes.io/config.mirror: static}}`)
	r.await(`^"" map\[kubernetes.nodenet/pod:true\]`, r.attach("db", "static", "10.244.0.3"))
}

func TestNewPodIsClosed(t *testing.T) {
	r := newRig(t, "")
	r.api.failing["networkpolicies"] = http.StatusForbidden
	r.api.put("pods", "apps/early", `metadata: {uid: u1}`)
	r.api.put("pods", "apps/again", `metadata: {uid: old, labels: {app: old}}`)
	r.run()
	r.await("failed to list networkpolicies", r.problems)
	early := r.attach("early", "u1", "10.244.0.2")
	r.await("closed=true", early)
	r.api.restart(func() { clear(r.api.failing) })
	r.await("closed=false", early)

	// The labels of an earlier pod with the same name do not count.
	again := r.attach("again", "new", "10.244.0.3")
	r.await(`map\[kubernetes.nodenet/pod:closed\] \[\] closed=true`, again)
	r.api.put("pods", "apps/again", `metadata: {uid: new, labels: {app: new}}`)
	r.await("app:new .* closed=false", again)
}

func TestPodWithoutWatcherIsOpen(t *testing.T) {
	r := newRig(t, "")
	if err := os.Remove(r.kubeconfig()); err != nil {
		t.Fatal(err)
	}
	r.run()
	r.awaitText(`"web" map[kubernetes.nodenet/pod:true] [] closed=false `, r.attach("web", "u1", "10.244.0.2"))
}
