package kubernetes

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"nodenet/api"
	"nodenet/daemon/kubernetes/mirror"
	"nodenet/daemon/runtime/kubelet"
	"nodenet/internal/health"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/spec/word"
)

var (
	unreachable = health.Failure("kubernetes-unreachable")
	notMirrored = health.Failure("kubernetes-not-mirrored", unreachable.Name)
	podClosed   = health.Failure("kubernetes-pod-closed", unreachable.Name)
	clash       = health.Failure("kubernetes-clash")
	exposed     = health.Failure("kubernetes-secrets-exposed")
)

// Status reports on the watcher, the objects and the kubelet. It is empty without Kubernetes.
func (w *Watcher) Status(v *state.View) (r health.Report) {
	sn := w.Store.Snapshot()
	s, host := w.session.Load(), w.host.get()
	mirrored := sn.Kubernetes().Cluster != ""
	switch {
	case s != nil:
		r.Problems = s.connectionProblems(sn)
		if s.linkNow().secrets == secretsExposed {
			r.Problems = append(r.Problems, exposed.Problem("", "nodenet's token for kubelets may read the Secrets of all namespaces",
				"run `nodectl kubernetes manifest | kubectl apply -f -`, and then `nodectl kubernetes setup` on each control-plane node"))
		}
		s.pods.mu.Lock()
		r.Problems = append(r.Problems, s.pods.problems...)
		s.pods.mu.Unlock()
		r.Problems = append(r.Problems, w.kubeletProblems(v, host)...)
	case mirrored:
		r.Problems = writerProblems(sn)
		if host != nil {
			r.Problems = append(r.Problems, withoutSetUp(v))
		}
	case host != nil:
		r.Problems = w.pluginProblems(v, host)
	}
	if mirrored {
		r.Summary = w.summary(sn)
		r.Problems = append(r.Problems, objectProblems(sn)...)
	}
	return r
}

// withoutSetUp is the problem of a node with a kubelet that does not watch, while others do.
func withoutSetUp(v *state.View) api.Problem {
	const fix = "run `nodectl kubernetes setup`"
	for e := range v.EndpointsOf(v.Self) {
		if e.IsPod() {
			return mirror.NotEnforced.Problem("", "this node has pods, but does not watch Kubernetes, so no NetworkPolicy applies to them", fix)
		}
	}
	return mirror.Notice.Problem("setup", "a kubelet runs here, but this node does not watch Kubernetes", fix)
}

func (w *Watcher) summary(sn *state.Snapshot) string {
	count := func(kind state.Kind) int { return len(sn.MirroredKeys(kind, "")) }
	text := fmt.Sprintf("services %d, routes %d, policies %d", count(state.KindService), count(state.KindIngress),
		count(state.KindPolicy))
	if writer := writerOf(sn); writer != "" {
		text += "; mirrored by " + sn.View().NodeName(writer)
	}
	return text
}

// connectionProblems returns why changes in Kubernetes do not reach this node.
func (s *session) connectionProblems(sn *state.Snapshot) (list []api.Problem) {
	now, k := s.linkNow(), sn.Kubernetes()
	switch {
	case now.err != nil:
		text := now.err.Error()
		if now.server != "" {
			text = "no connection to the API server " + now.server + ": " + text
		}
		list = append(list, unreachable.Problem("", text, "check the API server, or run `nodectl kubernetes setup` again; "+
			"until then, Services, routes and policies stay as they are"))
	case now.cluster != "" && k.Cluster != "" && now.cluster != k.Cluster && writerOf(sn) != "":
		list = append(list, notMirrored.Problem("", "this node's API server belongs to another Kubernetes cluster than that of the other nodes",
			"nodenet serves one: run `nodectl kubernetes setup --undo` here, or set up the other nodes again"))
	}
	return append(list, writerProblems(sn)...)
}

// writerProblems returns why the records may be outdated.
func writerProblems(sn *state.Snapshot) (list []api.Problem) {
	all, v := mirror.Watchers(sn), sn.View()
	chosen := chooseWriter(sn, all)
	switch {
	case len(all) == 0 && sn.Kubernetes().Cluster != "":
		return []api.Problem{notMirrored.Problem("", "no node watches Kubernetes, so its objects stay as they are",
			"run `nodectl kubernetes setup` on its nodes, or remove the objects with `nodectl kubernetes setup --undo`")}
	case chosen == "" && len(all) > 0:
		return []api.Problem{notMirrored.Problem("", "no node is connected to Kubernetes, so its objects stay as they are",
			"see `nodectl status` on a node of Kubernetes")}
	case chosen == "":
		return nil
	}
	for _, fault := range all[chosen].Faults {
		if fault != faultNoSecrets { // the Ingresses that need one report it
			list = append(list, notMirrored.Problem("", "on "+v.NodeName(chosen)+": "+fault, ""))
		}
	}
	return list
}

// maxShown bounds the objects whose problems are listed.
const maxShown = 100

func objectProblems(sn *state.Snapshot) (list []api.Problem) {
	for rec, object := range state.All[state.ObjectProblems](sn) {
		for _, p := range object.Problems {
			code := mirror.Notice
			for _, known := range []*health.Code{mirror.Refused, mirror.NotEnforced, mirror.AddressChanged} {
				if p.Code == known.Name {
					code = known
				}
			}
			list = append(list, code.Problem(rec.ID.Key, rec.ID.Key+" "+p.Text, p.Fix))
		}
	}
	slices.SortStableFunc(list, func(a, b api.Problem) int { return cmp.Compare(a.Severity, b.Severity) }) // failures first
	if more := len(list) - maxShown; more > 0 {
		list = append(list[:maxShown], mirror.Notice.Problem("", "objects have "+word.Count(more, "further problem"),
			"run `kubectl get events -A --field-selector source=nodenet`"))
	}
	return list
}

// kubeletProblems returns the settings of a watching host that do not suit nodenet. host may be nil.
func (w *Watcher) kubeletProblems(v *state.View, host *kubelet.Host) (list []api.Problem) {
	if host == nil {
		return nil
	}
	if host.Proxy {
		list = append(list, mirror.Notice.Problem("kube-proxy", "kube-proxy runs beside nodenet, and its rules may take the packets of Services first",
			"run `kubectl -n kube-system delete daemonset kube-proxy`, and then `kube-proxy --cleanup` or a reboot on each node; "+
				"`kubeadm upgrade` restores it, unless the ConfigMap kubeadm-config has `proxy: {disabled: true}`"))
	}
	if host.Domain != "" && w.Zone != "" && !strings.EqualFold(host.Domain, w.Zone) {
		list = append(list, clash.Problem("domain", fmt.Sprintf("pods search the domain %s, but nodenet's zone is %s", host.Domain, w.Zone),
			"write the kubelet's domain first after `cluster` in the Nodefile of all nodes"))
	}
	own := w.Config.ServiceRange
	dns := v.Service(state.ClusterDNS)
	unserved := func(a netip.Addr) bool {
		ours := spec.Within(a, append([]netip.Prefix{own.Prefix, own.Prefix6}, v.KubernetesRanges...))
		isOther := func(s *state.ServiceView) bool { return s.IsVIP(a) }
		return ours && !w.isResolver(a) && (dns == nil || !dns.IsVIP(a)) &&
			!slices.ContainsFunc(w.Store.Snapshot().ServicesWith(state.ByAddr(a)), isOther)
	}
	if i := slices.IndexFunc(host.DNS, unserved); i >= 0 {
		list = append(list, clash.Problem("resolver", fmt.Sprintf("pods have the resolver %s, which no Service has", host.DNS[i]),
			fmt.Sprintf("run `kubectl -n kube-system create service clusterip kube-dns --tcp 53 --clusterip %s` and add the "+
				"port 53/UDP, or set the kubelet's clusterDNS to %s", host.DNS[i], own.DNS)))
	}
	return list
}
