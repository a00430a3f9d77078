package preview

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"nodenet/daemon/kubernetes/balancer"
	"nodenet/daemon/kubernetes/ingress"
	"nodenet/daemon/kubernetes/kubeapi"
	"nodenet/daemon/kubernetes/mirror"
	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/spec/word"
)

// checkObjects turns the result of the pass into findings.
func (p *preview) checkObjects() {
	p.addProblems(topicSettings, kubeapi.ConfigMaps.Kind+" "+kubeapi.SystemNamespace+"/"+mirror.ObjectName)
	for key, svc := range p.Services.Objects {
		topic := topicService
		if svc.Spec.Type == "LoadBalancer" {
			topic = topicAddress
			p.checkAddresses(svc)
		}
		p.addProblems(topic, kubeapi.Services.Kind+" "+key)
	}
	for key := range p.Policies.Objects {
		p.addProblems(topicPolicy, kubeapi.NetworkPolicies.Kind+" "+key)
	}
	if len(p.Policies.Objects) > 0 && p.isFirst {
		p.add(Finding{Topic: topicPolicy, Object: kubeapi.NetworkPolicies.Kind,
			Text: "is enforced by nodenet: " + word.List(slices.Sorted(maps.Keys(p.Policies.Objects)), state.MaxNamed),
			Fix:  "if the old CNI plugin ignores policies, as flannel does, check that these admit all clients of their pods"})
	}
	for key := range p.Router.Served {
		ing := p.Ingresses.Objects[key]
		for _, f := range p.routeFindings(ing) {
			f.NeedsForce = f.NeedsForce && hadController(ing)
			p.add(f)
		}
	}
	p.checkIngressAddresses()
}

// checkIngressAddresses finds the addresses in the statuses of Ingresses at which nodenet's ingress does not listen.
// DNS records and port forwardings have them.
func (p *preview) checkIngressAddresses() {
	users := map[netip.Addr][]string{}
	due := map[netip.Addr]bool{} // while the old controller runs, the ingress cannot have its address yet
	for key := range p.Router.Served {
		ing := p.Ingresses.Objects[key]
		for _, addr := range p.strandedAddrs(ing) {
			users[addr] = append(users[addr], key)
			due[addr] = due[addr] || !p.planned[p.Router.ClassOf(ing).Name]
		}
	}
	for addr, keys := range users {
		p.add(Finding{Topic: topicAddress, Object: addr.String(), NeedsForce: due[addr], Fix: fixStranded(addr),
			Text: "is the address of " + word.List(mirror.Sorted(keys), state.MaxNamed) + ", but none of nodenet's ingress"})
	}
}

func fixStranded(addr netip.Addr) string {
	return fmt.Sprintf("delete the old controller's Service, and add %s to `ingress_address` in the Nodefiles", addr)
}

// strandedAddrs returns the addresses in the status of an Ingress that are neither a floating IP nor those of a node.
func (p *preview) strandedAddrs(ing *kubeapi.Ingress) (addrs []netip.Addr) {
	for _, x := range ing.Status.LoadBalancer.Ingress {
		if addr, err := netip.ParseAddr(x.IP); err == nil && !p.ingressAt[addr] {
			addrs = append(addrs, addr)
		}
	}
	return addrs
}

// ingressAddresses returns those at which the ingress listens once all nodes of Kubernetes have joined.
func (p *preview) ingressAddresses() map[netip.Addr]bool {
	v := p.Store.Snapshot().View()
	addrs := slices.Concat(v.FloatingAddrs(state.RoleIngress), p.Config.Node.IngressAddresses)
	for i := range v.Nodes {
		// kube-vip and kube-proxy's IPVS mode put the addresses of LoadBalancers on an interface.
		addrs = append(addrs, slices.DeleteFunc(v.Nodes[i].HostAddrs(), p.Pool.Contains)...)
		addrs = append(addrs, v.Nodes[i].Translated()...)
	}
	for _, pod := range p.AllPods {
		if addr, err := netip.ParseAddr(pod.Status.HostIP); err == nil {
			addrs = append(addrs, addr)
		}
	}
	set := map[netip.Addr]bool{}
	for _, addr := range addrs {
		set[addr] = true
	}
	return set
}

func (p *preview) addProblems(topic, object string) {
	for _, problem := range p.problemsOf(object) {
		p.add(Finding{Topic: topic, Object: object, Text: problem.Text, Fix: problem.Fix})
	}
}

// checkAddresses compares the status of a LoadBalancer with the addresses that nodenet would serve.
func (p *preview) checkAddresses(svc *kubeapi.Service) {
	if mirror.IsForOtherProxy(svc) {
		return
	}
	f := Finding{Topic: topicAddress, Object: kubeapi.Services.Kind + " " + svc.Key()}
	has := balancer.StatusAddrs(svc)
	gets, changes := p.Pool.Offered[svc.Key()]
	if !changes {
		if s, ok := state.Lookup[spec.Service](p.Store.Snapshot(), mirror.ID(state.KindService, svc.Key())); ok {
			gets = s.Addresses
		}
	}
	lost := without(has, gets)
	gained := without(gets, has)
	switch {
	case len(lost) > 0 && changes && len(gained) > 0:
		f.Text = fmt.Sprintf("moves from %s to %s", balancer.AddrList(lost), balancer.AddrList(gained))
	case len(lost) > 0:
		f.Text = "loses " + balancer.AddrList(lost)
	case changes && len(gained) > 0:
		f.Text = "gets " + balancer.AddrList(gained)
	default:
		return
	}
	f.NeedsForce = len(lost) > 0
	p.add(f)
}

func without(addrs, others []netip.Addr) []netip.Addr {
	return slices.DeleteFunc(slices.Clone(addrs), func(a netip.Addr) bool { return slices.Contains(others, a) })
}

func className(ing *kubeapi.Ingress) string {
	return cmp.Or(ing.Annotations[ingress.AnnotationClass], ing.Spec.IngressClassName)
}

// hadController reports whether another controller has served an Ingress. Its status alone is no proof to the contrary:
// ingress-nginx clears it when its last pod stops.
func hadController(ing *kubeapi.Ingress) bool {
	name := className(ing)
	return len(ing.Status.LoadBalancer.Ingress) > 0 || name != "" && name != mirror.ObjectName
}

// routeFindings returns the findings of an Ingress that the last pass has served.
func (p *preview) routeFindings(ing *kubeapi.Ingress) (list []Finding) {
	object := kubeapi.Ingresses.Kind + " " + ing.Key()
	for _, problem := range p.problemsOf(object) {
		list = append(list, Finding{Topic: topicRoute, Object: object, Text: problem.Text, Fix: problem.Fix,
			NeedsForce: ingress.ClosesRoute(problem)})
	}
	if policies := p.policiesAgainst(ing); len(policies) > 0 {
		list = append(list, Finding{Topic: topicPolicy, Object: object, NeedsForce: true,
			Text: "is cut off from its pods by the policy " + word.List(policies, state.MaxNamed),
			Fix:  "requests will come from nodes, not from a controller's pods: admit them with a policy of nodenet that has `from node`"})
	}
	return list
}

// policiesAgainst returns the policies that would keep the ingress from the pods of an Ingress, before they have moved.
func (p *preview) policiesAgainst(ing *kubeapi.Ingress) (policies []string) {
	if !p.isFirst { // the pass has the pods, and has reported those policies
		return nil
	}
	return p.Router.PoliciesAgainst(p.Store.Snapshot().View(), ing, p.AllPods)
}

// checkOtherClasses lists the classes that nodenet does not serve, and tries each as if it did.
func (p *preview) checkOtherClasses(ctx context.Context) error {
	byClass := map[string][]*kubeapi.Ingress{}
	for key, ing := range p.Ingresses.Objects {
		if !p.Router.Served[key] {
			name := cmp.Or(className(ing), p.defaultClass())
			byClass[name] = append(byClass[name], ing)
		}
	}
	classes := p.Classes.Objects
	for _, name := range slices.Sorted(maps.Keys(byClass)) {
		class := classFinding(name, classes[name], byClass[name])
		p.add(class)
		for _, ing := range byClass[name] {
			for _, addr := range p.strandedAddrs(ing) {
				p.add(Finding{Topic: topicClass, Object: class.Object, Fix: "for nodenet to serve it there, " + fixStranded(addr),
					Text: "has the address " + addr.String()})
			}
		}
		p.Classes.Objects = maps.Clone(classes)
		p.Classes.Objects[name] = takenOver(name, classes[name])
		if err := p.RunPass(ctx); err != nil {
			return err
		}
		p.checkTraefikNames()
		condition := ", if nodenet serves the class " + word.Shown(name)
		if name == "" {
			condition = ", if nodenet serves the default class"
		}
		for _, ing := range byClass[name] {
			if !p.Router.Served[ing.Key()] {
				continue
			}
			for _, f := range p.routeFindings(ing) {
				f.Text += condition
				f.NeedsForce = false
				p.add(f)
			}
		}
	}
	p.Classes.Objects = classes
	return nil
}

// defaultClass returns the class of an Ingress that names none; empty: the cluster has no default.
func (p *preview) defaultClass() string {
	for _, name := range slices.Sorted(maps.Keys(p.Classes.Objects)) {
		if p.Classes.Objects[name].Annotations[ingress.AnnotationDefaultClass] == "true" {
			return name
		}
	}
	return ""
}

// takenOver returns a class with nodenet's controller. old is nil if only Ingresses have its name.
func takenOver(name string, old *kubeapi.IngressClass) *kubeapi.IngressClass {
	switch {
	case old != nil:
		return ownClass(old.Meta)
	case name == "":
		return ownClass(kubeapi.Meta{Annotations: map[string]string{ingress.AnnotationDefaultClass: "true"}})
	}
	return ownClass(kubeapi.Meta{Name: name})
}

// classFinding describes a class that is not nodenet's. class may be nil.
func classFinding(name string, class *kubeapi.IngressClass, ingresses []*kubeapi.Ingress) Finding {
	var keys []string
	for _, ing := range ingresses {
		keys = append(keys, ing.Key())
	}
	unserved := "so nodenet does not serve " + word.List(mirror.Sorted(keys), state.MaxNamed)
	f := Finding{Topic: topicClass, Object: kubeapi.IngressClasses.Kind + " " + name}
	takeOver := "add --ingress-class " + name + " or --private-ingress-class " + name + " to `nodectl kubernetes manifest`, " +
		"and to this dry run"
	switch {
	case name == "":
		f.Object = "the default IngressClass"
		f.Text = "is missing, " + unserved
		f.Fix = "keep their controller, or run `" + makeDefault(mirror.ObjectName) + "`"
	case class == nil:
		f.Text = "does not exist, " + unserved
		f.Fix = "keep their controller, or " + takeOver
	default:
		f.Text = "has the controller " + class.Spec.Controller + ", " + unserved
		f.Fix = "keep that controller behind a LoadBalancer, or delete the class and " + takeOver
	}
	return f
}
