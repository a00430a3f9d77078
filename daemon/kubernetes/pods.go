package kubernetes

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"sync"
	"time"

	"nodenet/api"
	"nodenet/daemon/kubernetes/kubeapi"
	"nodenet/daemon/kubernetes/mirror"
	"nodenet/internal/base/reconcile"
	"nodenet/internal/controller"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/spec/word"
)

// pods gives this node's endpoints the labels, ports and readiness of their pods.
type pods struct {
	*session
	wake chan struct{}

	mu       sync.Mutex
	byUID    map[string]*kubeapi.Pod // nil: they are not listed yet
	arrived  chan struct{}           // closed when byUID is replaced
	uids     map[string]attached     // by attachment; a restart loses them, and the pod's address counts then
	problems []api.Problem

	// These belong to run.
	described map[string]api.Description // by endpoint
	since     map[string]time.Time       // see findings
}

// attached is what the CNI plugin has said of an attachment.
type attached struct {
	uid string
	at  time.Time
}

func newPods(s *session) *pods {
	return &pods{session: s, wake: make(chan struct{}, 1), arrived: make(chan struct{}), uids: map[string]attached{}}
}

func (p *pods) wakeUp() { reconcile.Wake(p.wake) }

func (p *pods) isListed() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.byUID != nil
}

// podWait is how long an attach waits for its pod. The kubelet may have it a moment earlier.
const podWait = 2 * time.Second

// Complete gives the attachment of a pod its labels and ports, or closes it if they are not known. It leaves other
// attachments unchanged.
func (w *Watcher) Complete(ctx context.Context, a *spec.Attachment) {
	uid := a.Labels[spec.LabelPodUID]
	if uid == "" {
		return
	}
	delete(a.Labels, spec.LabelPodUID)
	a.Labels[spec.LabelPod] = spec.PodKnown
	s := w.session.Load()
	if s == nil || len(a.Interfaces) == 0 || !a.Interfaces[0].HasLink() {
		return
	}
	pod := s.pods.await(ctx, a.ID, uid)
	sn := w.Store.Snapshot()
	if pod == nil || !s.hasPolicies(sn) {
		a.Labels[spec.LabelPod] = spec.PodClosed
		return
	}
	d := w.describePod(sn.View(), pod, "", a.Labels)
	a.Name = d.Name
	a.Labels = d.Labels
	a.Ports = d.Ports
}

// LabelsFollow reports whether the watcher will describe a new attachment.
func (w *Watcher) LabelsFollow(a *spec.Attachment) bool {
	return a.Labels[spec.LabelPod] != "" && a.Kind == state.EndpointCNI && w.session.Load() != nil
}

// hasPolicies reports whether the policies of this node's Kubernetes are in force.
func (s *session) hasPolicies(sn *state.Snapshot) bool {
	k, cluster := sn.Kubernetes(), s.linkNow().cluster
	return k.HasPolicies && (cluster == "" || cluster == k.Cluster)
}

// await notes the pod of an attachment, and returns it; nil: it is not known in time.
func (p *pods) await(ctx context.Context, attachment, uid string) *kubeapi.Pod {
	timeout := time.After(podWait)
	for {
		p.mu.Lock()
		p.uids[attachment] = attached{uid, time.Now()}
		pod := p.byUID[uid]
		arrived := p.arrived
		p.mu.Unlock()
		if pod != nil || p.linkNow().err != nil {
			return pod
		}
		select {
		case <-arrived:
		case <-timeout:
			return nil
		case <-ctx.Done():
			return nil
		}
	}
}

// describePod describes the endpoint with an ID, which has some labels so far.
func (w *Watcher) describePod(v *state.View, pod *kubeapi.Pod, id string, had map[string]string) api.Description {
	d := api.Description{Namespace: pod.Namespace, Name: word.AsLabel(pod.Name), Checked: true,
		Labels: map[string]string{spec.LabelPod: spec.PodKnown}}
	if w.names.holder(v, d.Namespace, d.Name, id) != nil {
		d.Name = ""
	}
	for label, value := range pod.Labels {
		if !mirror.IsReserved(label) {
			d.Labels[label] = value
		}
	}
	for label, value := range had {
		if strings.HasPrefix(label, mirror.CNILabels) {
			d.Labels[label] = value
		}
	}
	d.Ports = mirror.NamedPorts(pod)
	d.Stopping = pod.DeletionTimestamp != ""
	if !slices.Contains(pod.Status.Conditions, struct{ Type, Status string }{"Ready", "True"}) {
		d.Waits = "Kubernetes reports it as not ready"
	}
	return d
}

// run keeps the endpoints up to date until ctx ends. node is this one's name in Kubernetes.
func (p *pods) run(ctx context.Context, node string, cache *kubeapi.Cache[kubeapi.Pod]) {
	_ = p.Keep(ctx, controller.Task{Name: "labels of pods", Wake: p.wake, Every: 5 * time.Second,
		Do: func(ctx context.Context) error { return p.update(ctx, node, cache) },
		Only: func(r *state.Record) bool {
			return r.ID.Kind == state.KindKubernetes || r.ID.Kind == state.KindEndpoint && r.ID.Owner == p.Self
		}})
}

func (p *pods) update(ctx context.Context, node string, cache *kubeapi.Cache[kubeapi.Pod]) error {
	failed := cache.Err != nil
	cache.Update()
	if failed != (cache.Err != nil) {
		reconcile.Wake(p.probe)
	}
	sn := p.Store.Snapshot()
	v := sn.View()
	byUID := p.publish(v, cache)
	found := findings{was: p.since, since: map[string]time.Time{}}
	if cache.Err != nil && p.linkNow().err == nil {
		found.add("list", notMirrored.Problem("pods", fmt.Sprintf("new pods stay closed: %v", cache.Err), mirror.FixRights))
	}
	described, hasEndpoint := map[string]api.Description{}, map[*kubeapi.Pod]bool{}
	var errs []error
	for e := range v.EndpointsOf(p.Self) {
		if e.Kind != state.EndpointCNI || e.Secondary {
			continue
		}
		pod := p.podOf(e, byUID)
		hasEndpoint[pod] = true
		if e.IsClosedPod() {
			found.add(e.ID, podClosed.Problem(e.FullName(), "pod "+e.FullName()+" is closed until its labels and the policies are known",
				"check that Kubernetes calls this node "+node+", or run `nodectl kubernetes setup --node-name NAME`"))
		}
		if pod == nil || !e.Ready || e.IsClosedPod() && !p.hasPolicies(sn) {
			continue
		}
		d := p.describePod(v, pod, e.ID, e.Labels)
		if d.Name == "" {
			found.add(e.ID, mirror.Notice.Problem(pod.Key(), "pod "+pod.Key()+" has no name in DNS, because another workload has it",
				"rename one of the two"))
		}
		if e.Pending() || !reflect.DeepEqual(p.described[e.ID], d) {
			if err := p.Describe(ctx, spec.AttachmentID(e.ID), d); err != nil {
				errs = append(errs, fmt.Errorf("pod %s: %w", pod.Key(), err))
				continue
			}
		}
		described[e.ID] = d
	}
	for _, pod := range cache.Objects {
		if cache.Ready && !hasEndpoint[pod] && isOnPodNetwork(pod) {
			found.add(pod.UID, mirror.NotEnforced.Problem(pod.Key(), "pod "+pod.Key()+" is not on a network of nodenet, so no policy applies to it",
				"remove other CNI configurations from /etc/cni/net.d, and delete the pod"))
		}
	}
	p.described = described
	p.since = found.since
	p.mu.Lock()
	defer p.mu.Unlock()
	p.problems = found.lasting
	return errors.Join(errs...)
}

// publish gives the pods to waiting attaches, and forgets the attachments that have ended.
func (p *pods) publish(v *state.View, cache *kubeapi.Cache[kubeapi.Pod]) map[string]*kubeapi.Pod {
	p.mu.Lock()
	defer p.mu.Unlock()
	maps.DeleteFunc(p.uids, func(id string, a attached) bool {
		return time.Since(a.at) > time.Minute && len(slices.Collect(v.Interfaces(p.Self, id))) == 0
	})
	if !cache.Ready {
		return p.byUID
	}
	p.byUID = make(map[string]*kubeapi.Pod, len(cache.Objects))
	for _, pod := range cache.Objects {
		p.byUID[pod.UID] = pod
		if static := pod.Annotations["kubernetes.io/config.mirror"]; static != "" && p.byUID[static] == nil {
			p.byUID[static] = pod // the kubelet has another UID for a static pod
		}
	}
	close(p.arrived)
	p.arrived = make(chan struct{})
	return p.byUID
}

// podOf returns the pod of an endpoint, or nil.
func (p *pods) podOf(e *state.EndpointView, byUID map[string]*kubeapi.Pod) *kubeapi.Pod {
	p.mu.Lock()
	a, known := p.uids[spec.AttachmentID(e.ID)]
	p.mu.Unlock()
	if known {
		return byUID[a.uid]
	}
	for _, pod := range byUID {
		hasAddr := slices.ContainsFunc(pod.Status.PodIPs, func(x struct{ IP string }) bool {
			addr, err := netip.ParseAddr(x.IP)
			return err == nil && slices.Contains(e.Addrs, addr)
		})
		if hasAddr && !mirror.HasEnded(pod) && (e.Name == word.AsLabel(pod.Name) || e.Name == "" && e.Namespace == pod.Namespace) {
			return pod
		}
	}
	return nil
}

// isOnPodNetwork reports whether a pod runs with an address of its own.
func isOnPodNetwork(pod *kubeapi.Pod) bool {
	return !pod.Spec.HostNetwork && len(pod.Status.PodIPs) > 0 && pod.Status.Phase == "Running" && pod.DeletionTimestamp == ""
}

// findings collects the problems that last. The API and the endpoints differ for a moment whenever a pod starts or ends.
type findings struct {
	was, since map[string]time.Time
	lasting    []api.Problem
}

const findingAge = 8 * time.Second

func (f *findings) add(key string, p api.Problem) {
	since, known := f.was[key]
	if !known {
		since = time.Now()
	}
	f.since[key] = since
	if time.Since(since) >= findingAge {
		f.lasting = append(f.lasting, p)
	}
}
