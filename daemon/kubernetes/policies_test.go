package kubernetes

import (
	"fmt"
	"strings"
	"testing"

	"nodenet/config"
)

func (r *rig) policies() string {
	var lines []string
	for _, p := range r.View().Policies {
		text := strings.ReplaceAll(config.Policies.Text(*p), "kubernetes.nodenet/pod=true", "POD")
		lines = append(lines, strings.Join(strings.Fields(text)[1:], " "))
	}
	return strings.Join(lines, "\n")
}

func TestPolicies(t *testing.T) {
	r := newRig(t, "")
	r.api.put("namespaces", "a", `metadata: {labels: {team: x}}`)
	r.api.put("namespaces", "b", `metadata: {labels: {team: y}}`)
	r.sync()
	for _, c := range []struct{ spec, want, problem string }{
		{`policyTypes: [Ingress]`, "select POD deny ingress", ""},
		{`policyTypes: [Egress], egress: [{}], ingress: [{}]`, "select POD egress deny egress", ""},
		{`podSelector: {matchLabels: {app: db}, matchExpressions: [{key: tier, operator: NotIn, values: [a, b]}]},
			ingress: [{from: [{podSelector: {matchExpressions: [{key: x, operator: Exists}]}}],
			ports: [{port: http}, {protocol: UDP}, {port: 10, endPort: 20}]}]`,
			"select app=db select POD select tier notin (a,b) ingress { from labels POD x port 1-65535/udp port 10-20/tcp port http/tcp } deny ingress", ""},
		{`ingress: [{from: [{namespaceSelector: {}}, {ipBlock: {cidr: 10.0.0.5/8, except: [10.1.0.0/16]}}]}]`,
			"select POD ingress { from namespace * labels POD from prefix 10.0.0.0/8 except 10.1.0.0/16 } deny ingress", ""},
		{`ingress: [{from: [{namespaceSelector: {matchLabels: {team: nobody}}}]}]`, "select POD deny ingress", ""},
		{`ingress: [{from: [{podSelector: {matchExpressions: [{key: x, operator: Gt}]}}]}, {}]`, "select POD deny ingress",
			`allows nothing: the operator "Gt"`},
		{`podSelector: {matchLabels: {nodenet.io/service: x}}, ingress: [{}]`, "select POD deny ingress", "isolates all pods of its namespace"},
		{`ingress: [{from: [{}]}]`, "select POD deny ingress", "a peer has none"},
		{`ingress: [{from: [{namespaceSelector: {matchLabels: {team: x}}}]}]`,
			"select POD ingress { from namespace a labels POD } deny ingress", ""},
	} {
		r.api.put("networkpolicies", "a/p", "spec: {"+c.spec+"}")
		r.awaitText("k8s-p.a { "+c.want+" }", r.policies)
		if c.problem == "" {
			r.awaitText("", r.problems)
			continue
		}
		r.await("kubernetes-policy-not-enforced: NetworkPolicy a/p cannot be enforced.*"+c.problem, r.problems)
		r.await("p NotEnforced: .*"+c.problem, r.api.allEvents)
	}
	r.api.put("namespaces", "a", `metadata: {labels: {team: y}}`)
	r.api.put("namespaces", "b", `metadata: {labels: {team: x}}`)
	r.await(`{ from namespace b labels POD }`, r.policies)
	r.api.remove("networkpolicies", "a/p")
	r.awaitText("", r.policies)
}

func TestPolicyNamesStayApart(t *testing.T) {
	r := newRig(t, "policy deny.apps {\n deny ingress\n}\npolicy k8s-clash.apps {\n deny egress\n}\n")
	long := strings.Repeat("x", 200)
	for _, name := range []string{"deny", "clash", "a.b", "a-b", long + "1", long + "2"} {
		r.api.put("networkpolicies", "apps/"+name, `spec: {policyTypes: [Ingress]}`)
	}
	r.sync()
	r.awaitText("7", func() string { return fmt.Sprint(len(r.View().Policies)) })
	r.await("^kubernetes-policy-not-enforced: NetworkPolicy apps/clash is not enforced[^\n]*$", r.problems)
}
