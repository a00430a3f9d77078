package preview

import (
	"context"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"

	"go4.org/netipx"

	"nodenet/daemon/kubernetes/balancer"
	"nodenet/daemon/kubernetes/kubeapi"
	"nodenet/daemon/kubernetes/mirror"
	"nodenet/dns/corefile"
	"nodenet/internal/state"
	"nodenet/spec/word"
)

// unread reports objects that the preview could not read, so that their absence from it is not taken for a result.
func (p *preview) unread(topic, what string, err error) {
	f := Finding{Topic: topic, Object: what, Text: "could not be read: " + err.Error()}
	if kubeapi.HasCode(err, http.StatusForbidden) {
		f.Text = "may not be read with these credentials"
		f.Fix = "give an administrator's --kubeconfig"
	}
	p.add(f)
}

// checkMetalLB lists the addresses of MetalLB's pools that nodenet's pool lacks.
func (p *preview) checkMetalLB(ctx context.Context) {
	pools, err := kubeapi.List(ctx, p.Client, kubeapi.AddressPools)
	if err != nil {
		p.unread(topicSettings, "MetalLB's pools", err)
		return
	}
	var builder netipx.IPSetBuilder
	for _, r := range p.Pool.All() {
		builder.AddRange(r)
	}
	own, _ := builder.IPSet() // the ranges are valid
	for _, pool := range pools {
		var missing []string
		for _, text := range pool.Spec.Addresses {
			text = strings.ReplaceAll(text, " ", "")
			if r, err := balancer.ParsePool(text); err != nil || !own.ContainsRange(r) {
				missing = append(missing, text)
			}
		}
		fix := "add --pool " + strings.Join(missing, ",") + " to `nodectl kubernetes manifest`"
		if auto := pool.Spec.AutoAssign; auto != nil && !*auto {
			fix = balancer.AddPool(pool.Name)
		}
		if len(missing) > 0 {
			p.add(Finding{Topic: topicSettings, Object: kubeapi.AddressPools.Kind + " " + pool.Key(),
				Text: "has addresses that nodenet's pool lacks", Fix: fix})
		}
	}
}

// checkOtherRoutes lists the objects of the Gateway API and of Traefik, which nodenet does not serve.
func (p *preview) checkOtherRoutes(ctx context.Context) {
	for _, resource := range append([]kubeapi.Resource[kubeapi.Plain]{kubeapi.Gateways}, kubeapi.TraefikRoutes...) {
		objects, err := kubeapi.List(ctx, p.Client, resource)
		if err != nil {
			p.unread(topicRoute, "Gateways and IngressRoutes", err)
			return
		}
		var keys []string
		for _, o := range objects {
			keys = append(keys, o.Key())
		}
		if len(keys) > 0 {
			p.add(Finding{Topic: topicRoute, Object: resource.Kind,
				Text: "is not served by nodenet: " + word.List(mirror.Sorted(keys), state.MaxNamed),
				Fix:  "keep its controller, behind a Service of the type LoadBalancer"})
		}
	}
}

// checkCorefile lists what the cluster's CoreDNS does, and nodenet would not.
func (p *preview) checkCorefile(ctx context.Context) {
	all, err := p.corefiles(ctx)
	if err != nil {
		p.unread(topicDNS, "the ConfigMap of CoreDNS", err)
	}
	for _, settings := range all {
		differences, err := corefile.Differences(settings.Data["Corefile"], p.Config)
		if err != nil {
			p.unread(topicDNS, kubeapi.ConfigMaps.Kind+" "+settings.Key(), err)
		}
		object := "Corefile"
		if settings.Name != corednsName {
			object += " of " + settings.Key()
		}
		for _, d := range differences {
			fix := strings.Split(strings.ReplaceAll(strings.TrimSpace(d.Fix), "\t", "    "), "\n")
			p.add(Finding{Topic: topicDNS, Object: object, Text: fmt.Sprintf("line %d %s", d.Line, d.Text),
				Fix: fix[0], Nodefile: fix[1:]})
		}
	}
}

// corednsName is that of kubeadm's ConfigMap, the only one that nodenet's token may read.
const corednsName = "coredns"

// corefiles returns the ConfigMaps of the cluster's DNS. Their names differ, as in RKE2 and Helm's chart, so it goes by
// the plugin that serves Services. A node-local cache lacks that.
func (p *preview) corefiles(ctx context.Context) ([]*kubeapi.ConfigMap, error) {
	all, err := kubeapi.List(ctx, p.Client, kubeapi.ConfigMaps.Where(kubeapi.SystemNamespace, ""))
	if kubeapi.HasCode(err, http.StatusForbidden) {
		if usual, err := kubeapi.Get(ctx, p.Client, kubeapi.ConfigMaps, kubeapi.SystemNamespace, corednsName); err == nil {
			return []*kubeapi.ConfigMap{usual}, nil
		}
	}
	plugin := regexp.MustCompile(`(?m)^[^#\n]*(^|[\s{])kubernetes(\s|$)`)
	return slices.DeleteFunc(all, func(m *kubeapi.ConfigMap) bool {
		return m.Name != corednsName && !plugin.MatchString(m.Data["Corefile"])
	}), err
}
