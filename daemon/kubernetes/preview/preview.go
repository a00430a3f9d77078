// Package preview lists what changes when nodenet takes over a Kubernetes cluster.
package preview

import (
	"cmp"
	"context"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"nodenet/daemon/kubernetes/balancer"
	"nodenet/daemon/kubernetes/ingress"
	"nodenet/daemon/kubernetes/kubeapi"
	"nodenet/daemon/kubernetes/mirror"
	"nodenet/internal/controller"
	"nodenet/internal/state"
)

// Finding is a difference between what a cluster does now, and what it does with nodenet.
type Finding struct {
	Topic  string `json:"topic"`  // address, service, class, route, policy, dns or settings
	Object string `json:"object"` // such as "Service default/web"
	Text   string `json:"text"`   // it follows Object
	Fix    string `json:"fix,omitempty"`
	// Nodefile has the lines that Fix refers to.
	Nodefile []string `json:"nodefile,omitempty"`
	// NeedsForce is set if the set-up would change an address, or close a route that works.
	NeedsForce bool `json:"needsForce"`
}

// The topics of findings.
const (
	topicSettings = "settings"
	topicAddress  = "address"
	topicService  = "service"
	topicClass    = "class"
	topicRoute    = "route"
	topicPolicy   = "policy"
	topicDNS      = "dns"
)

var topicOrder = []string{topicSettings, topicAddress, topicService, topicClass, topicRoute, topicPolicy, topicDNS}

// DryRun is a writer that has listed the live objects, and sends no request to Kubernetes.
type DryRun struct {
	controller.Env // its Store is a copy
	*mirror.Caches
	Client  *kubeapi.Client
	Cluster string
	AllPods []*kubeapi.Pod
	Pool    *balancer.Pool
	Router  *ingress.Router
	RunPass func(context.Context) error // writes all objects to the Store

	// What the manifest has, which is assumed to be applied.
	NewPool, NewClasses, NewPrivateClasses []string

	Force        bool
	OnlyRefusals bool // leave out the findings that need no force
}

// preview collects the findings of a dry run.
type preview struct {
	DryRun
	ingressAt map[netip.Addr]bool // see ingressAddresses
	planned   map[string]bool     // the classes that another controller still has
	ofTraefik []*kubeapi.Ingress
	// isFirst is set if nodenet does not serve the cluster yet. Otherwise the set-up of one more node changes no object.
	isFirst  bool
	findings []Finding
}

// Findings returns what changes when nodenet serves the cluster.
func Findings(ctx context.Context, run DryRun) ([]Finding, error) {
	isFirst := run.Store.Snapshot().Kubernetes().Cluster == ""
	p := &preview{DryRun: run, isFirst: isFirst, planned: map[string]bool{}}
	p.ofTraefik = p.ingressesOfTraefik()
	if err := p.assumeSetUp(ctx); err != nil {
		return nil, err
	}
	if err := p.RunPass(ctx); err != nil {
		return nil, err
	}
	if p.Force {
		if err := ingress.Consent(ctx, p.Store); err != nil {
			return nil, err
		}
		if err := p.RunPass(ctx); err != nil {
			return nil, err
		}
	}
	p.ingressAt = p.ingressAddresses()
	p.checkObjects()
	p.checkDefaultCertificates(ctx)
	p.checkTraefikNames()
	if p.OnlyRefusals {
		return slices.DeleteFunc(p.sortedFindings(), func(f Finding) bool { return !f.NeedsForce }), nil
	}
	if err := p.checkOtherClasses(ctx); err != nil {
		return nil, err
	}
	p.checkMetalLB(ctx)
	p.checkOtherRoutes(ctx)
	p.checkCorefile(ctx)
	return p.sortedFindings(), nil
}

// assumeSetUp adds what the manifest and the set-up would add.
func (p *preview) assumeSetUp(ctx context.Context) error {
	if p.Classes.Objects[mirror.ObjectName] == nil {
		p.Classes.Objects[mirror.ObjectName] = ownClass(kubeapi.Meta{Name: mirror.ObjectName})
	}
	for _, name := range p.NewClasses {
		p.planClass(name, ingress.Controller)
	}
	for _, name := range p.NewPrivateClasses {
		p.planClass(name, ingress.PrivateController)
	}
	if len(p.NewPool) > 0 {
		const key = kubeapi.SystemNamespace + "/" + mirror.ObjectName
		settings := &kubeapi.ConfigMap{Meta: kubeapi.Meta{Namespace: kubeapi.SystemNamespace, Name: mirror.ObjectName},
			Data: map[string]string{}}
		if old := p.Settings.Objects[key]; old != nil {
			maps.Copy(settings.Data, old.Data)
		}
		settings.Data[mirror.SettingPool] = strings.Join(p.NewPool, " ")
		p.Settings.Objects[key] = settings
	}
	own := state.Watcher{Cluster: p.Cluster, Ingress: !p.Config.Node.Ingress.Off}
	return p.Ensure(ctx, func(*state.Snapshot) []state.Op {
		return []state.Op{state.Put(state.Owner, state.KindWatcher, state.KubernetesKey, own)}
	})
}

// planClass replaces a class by that of the manifest, which has no annotations.
func (p *preview) planClass(name, controller string) {
	old := p.Classes.Objects[name]
	if old != nil && old.Spec.Controller == controller {
		return
	}
	class := ownClass(kubeapi.Meta{Name: name})
	class.Spec.Controller = controller
	p.planned[name] = true
	if old != nil && old.Annotations[ingress.AnnotationDefaultClass] == "true" {
		p.add(Finding{Topic: topicClass, Object: kubeapi.IngressClasses.Kind + " " + name,
			Text: "is the default class, and the manifest's is not", Fix: "after applying the manifest, run `" + makeDefault(name) + "`"})
		class.Annotations = map[string]string{ingress.AnnotationDefaultClass: "true"}
	}
	p.Classes.Objects[name] = class
}

func makeDefault(class string) string {
	return "kubectl annotate ingressclass " + class + " " + ingress.AnnotationDefaultClass + "=true"
}

func ownClass(m kubeapi.Meta) *kubeapi.IngressClass {
	class := &kubeapi.IngressClass{Meta: m}
	class.Spec.Controller = ingress.Controller
	return class
}

func (p *preview) add(f Finding) {
	f.NeedsForce = f.NeedsForce && p.isFirst
	same := func(o Finding) bool { return o.Object == f.Object && o.Text == f.Text }
	if !slices.ContainsFunc(p.findings, same) {
		p.findings = append(p.findings, f)
	}
}

func (p *preview) sortedFindings() []Finding {
	slices.SortStableFunc(p.findings, func(a, b Finding) int {
		return cmp.Or(slices.Index(topicOrder, a.Topic)-slices.Index(topicOrder, b.Topic), cmp.Compare(a.Object, b.Object))
	})
	return p.findings
}

// problemsOf returns what the last pass has found for an object, such as "Service default/web".
func (p *preview) problemsOf(object string) []state.ObjectProblem {
	stored, ok := state.Lookup[state.ObjectProblems](p.Store.Snapshot(), mirror.ID(state.KindObjectProblems, object))
	if !ok {
		return nil
	}
	return stored.Problems
}
