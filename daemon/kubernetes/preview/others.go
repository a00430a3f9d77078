package preview

import (
	"context"
	"fmt"
	"net/http"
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
	object := fmt.Sprintf("%s %s/coredns", kubeapi.ConfigMaps.Kind, kubeapi.SystemNamespace)
	settings, err := kubeapi.Get(ctx, p.Client, kubeapi.ConfigMaps, kubeapi.SystemNamespace, "coredns")
	if kubeapi.HasCode(err, http.StatusNotFound) {
		return
	}
	if err != nil {
		p.unread(topicDNS, object, err)
		return
	}
	differences, err := corefile.Differences(settings.Data["Corefile"], p.Config)
	if err != nil {
		p.unread(topicDNS, object, err)
	}
	for _, d := range differences {
		fix := strings.Split(strings.ReplaceAll(strings.TrimSpace(d.Fix), "\t", "    "), "\n")
		p.add(Finding{Topic: topicDNS, Object: "Corefile", Text: fmt.Sprintf("line %d %s", d.Line, d.Text),
			Fix: fix[0], Nodefile: fix[1:]})
	}
}
