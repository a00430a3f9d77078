package kubernetes

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"nodenet/daemon/kubernetes/kubeapi"
	"nodenet/daemon/kubernetes/mirror"
	"nodenet/internal/state"
	"nodenet/spec/word"
)

// syncCluster keeps the record of the cluster up to date, and reports whether its objects may be written.
func (w *writer) syncCluster(ctx context.Context) (ok bool, _ error) {
	d := w.newDraft(0)
	stored := d.Snapshot.Kubernetes()
	if stored.Epoch != w.record.Epoch || stored.Cluster != w.record.Cluster {
		w.due.all()
		w.policed = false
	}
	w.record = stored
	if !w.due.cluster || !w.Settings.Ready || !w.CIDRs.Ready {
		return stored.Cluster == w.cluster, nil
	}
	settings := w.Settings.Objects[kubeapi.SystemNamespace+"/"+mirror.ObjectName]
	if settings == nil {
		settings = &kubeapi.ConfigMap{Meta: kubeapi.Meta{Namespace: kubeapi.SystemNamespace, Name: mirror.ObjectName}}
	}
	want := stored
	switch {
	case stored.Cluster == "" || strings.TrimSpace(settings.Data[mirror.SettingResync]) == resyncValue(stored):
		want = state.Kubernetes{Cluster: w.cluster, Epoch: stored.Epoch + 1}
		w.policed = false
		w.due.all()
	case stored.Cluster != w.cluster:
		return false, fmt.Errorf("the API server belongs to another Kubernetes cluster than nodenet's objects; if it "+
			"replaces that one, %s", acceptCommand(stored))
	}
	var found mirror.Problems
	want.HasPolicies = want.HasPolicies || w.policed
	want.Ranges = w.serviceRanges(d.Snapshot.View(), settings, &found)
	w.allocations.Read(settings, &found)
	w.router.CheckDefaultCertificates(&found)
	w.due.allServices = w.due.allServices || !slices.Equal(want.Ranges, stored.Ranges)
	d.Generation = want.Generation(w.Settings.Version)
	mirror.Set(d, state.KindKubernetes, state.KubernetesKey, &want)
	d.Report(kubeapi.ConfigMaps.Reference(&settings.Meta), found)
	if err := w.commit(ctx, d); err != nil {
		return false, err
	}
	w.due.cluster = false
	w.record = w.Store.Snapshot().Kubernetes()
	return w.record.Cluster == w.cluster, nil
}

// serviceRanges returns the ranges of ClusterIPs that nodes can route without breaking something else.
func (w *writer) serviceRanges(v *state.View, settings *kubeapi.ConfigMap, found *mirror.Problems) (ranges []netip.Prefix) {
	texts := mirror.ListOf(settings.Data[mirror.SettingRanges])
	for _, cidr := range w.CIDRs.Objects {
		texts = append(texts, cidr.Spec.CIDRs...)
	}
	own := w.Config.ServiceRange
	for _, text := range mirror.Sorted(texts) {
		p, err := word.AnyPrefix(text)
		if err != nil {
			found.Add(mirror.Refused, fmt.Sprintf("%s: %v", mirror.SettingRanges, err), "write prefixes, such as 10.43.0.0/16")
			continue
		}
		// One that is in use stays: a node that joins with a clash must not end all Services.
		known := word.Inside(p, own.Prefix) || word.Inside(p, own.Prefix6) || slices.Contains(w.record.Ranges, p)
		if user := userOfRange(v, p); user != "" && !known {
			found.Add(mirror.Refused, fmt.Sprintf("the service range %s overlaps %s, so its Services are not served", p, user),
				"change one of the two ranges")
			continue
		}
		ranges = append(ranges, p)
	}
	if len(texts) == 0 { // an old API server: assume the common default
		ranges = append(ranges, own.Prefix)
	}
	slices.SortFunc(ranges, netip.Prefix.Compare)
	return slices.Compact(ranges)
}

// userOfRange names what has addresses in a range; empty: nothing has.
func userOfRange(v *state.View, p netip.Prefix) string {
	for i := range v.Networks {
		if n := &v.Networks[i]; slices.ContainsFunc(n.Ranges(), p.Overlaps) {
			return "network " + n.Name
		}
	}
	for i := range v.Nodes {
		n := &v.Nodes[i]
		onLAN := slices.ContainsFunc(n.LANs, func(l state.LAN) bool { return l.Addr.Overlaps(p) })
		if onLAN || slices.ContainsFunc(n.HostAddrs(), p.Contains) {
			return "a LAN of " + n.Name
		}
	}
	if p.Overlaps(v.DeviceRange) || p.Overlaps(v.Encryption.Range) {
		return "the addresses of devices or tunnels"
	}
	return ""
}
