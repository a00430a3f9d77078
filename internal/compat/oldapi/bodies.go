//lint:file-ignore SA1019 The deprecated names are the subject of this file.

package oldapi

import (
	"cmp"
	"encoding/json"
	"math"
	"time"

	"nodenet/api"
	"nodenet/internal/controller"
	"nodenet/spec"
)

// oldBodies has the routes whose requests had other keys.
func oldBodies(env *controller.Env) map[string]translation {
	const post = "POST "
	return map[string]translation{
		post + api.PathAttach:    translate(attach),
		post + api.PathAllocate:  translate(allocate),
		post + api.PathDetach:    translate(attachments{env}.detach),
		post + api.PathCheck:     translate(attachments{env}.check),
		post + api.PathServices:  translate(service),
		post + api.PathBackends:  translate(backend),
		post + api.PathPolicies:  translate(policy),
		post + api.PathPublishes: translate(publish),
		post + api.PathNames:     translate(name),

		post + api.PathAdmin: number(time.Second,
			func(q *api.AdminRequest) (*int64, *spec.Duration) { return &q.DeadlineSeconds, &q.Deadline }),
		post + api.PathDNSTop: number(time.Millisecond,
			func(q *api.DNSTopRequest) (*int64, *spec.Duration) { return &q.Millis, &q.Interval }),
		post + api.PathDNSWait: number(time.Millisecond,
			func(q *api.DNSWait) (*int64, *spec.Duration) { return &q.TimeoutMillis, &q.Timeout }),
		post + api.PathForget: number(time.Second,
			func(q *api.ForgetRequest) (*int64, *spec.Duration) { return &q.QuarantineSeconds, &q.Quarantine }),
		post + api.PathRotate: number(time.Second,
			func(q *api.RotateRequest) (*int64, *spec.Duration) { return &q.TimeoutSeconds, &q.Timeout }),
		post + api.PathToken: number(time.Second,
			func(q *api.TokenRequest) (*int64, *spec.Duration) { return &q.TTLSeconds, &q.TTL }),
	}
}

// number translates a request that had a number of units where it has a duration today.
func number[Q any](unit time.Duration, fields func(*Q) (old *int64, today *spec.Duration)) translation {
	return translate(func(q Q) (*Q, error) {
		old, today := fields(&q)
		if *old == 0 {
			return nil, nil
		}
		*old, *today = 0, cmp.Or(*today, duration(*old, unit))
		return &q, nil
	})
}

// duration does not overflow, so that the handler refuses a number that is too large.
func duration(n int64, unit time.Duration) spec.Duration {
	most := math.MaxInt64 / int64(unit)
	return spec.Duration(time.Duration(min(max(n, -most), most)) * unit)
}

func service(q api.ServiceSpec) (*spec.Service, error) {
	if q.Backends == nil && q.Check == "" && q.Probe == nil && q.SlowStartMillis == 0 && q.AffinitySeconds == 0 {
		return nil, nil
	}
	s := &spec.Service{Name: q.Name, Namespace: q.Namespace, VIP: q.VIP, VIP6: q.VIP6, Headless: q.Headless,
		External: q.External, Ports: q.Ports, Selector: q.Select, NodePorts: q.NodePorts, Families: q.Families,
		SlowStart: duration(q.SlowStartMillis, time.Millisecond), Affinity: duration(q.AffinitySeconds, time.Second),
		Balance: unless(q.Balance, "random"), Inside: unless(q.Inside, "all"), Outside: unless(q.Outside, "all"),
		Addresses: q.Addresses, Announce: q.Announce, Sources: q.Sources, NodeAddrs: q.NodePortAddresses,
		HealthPort: q.HealthPort}
	for _, text := range q.Backends {
		b, err := spec.ParseBackend(text)
		if err != nil {
			return nil, api.Invalid("service %s: backend %v", q.Name, err)
		}
		s.Explicit = append(s.Explicit, b)
	}
	if q.Check != "" || q.Probe != nil {
		p := cmp.Or(q.Probe, &api.Probe{})
		s.Probe = &spec.Probe{Type: q.Check, Port: p.Port, Path: p.Path, Host: p.Host, Command: p.Command, Rise: p.Rise,
			Fall: p.Fall, Interval: duration(p.IntervalMillis, time.Millisecond),
			Timeout: duration(p.TimeoutMillis, time.Millisecond)}
	}
	return s, nil
}

// unless leaves out the word for the default of a setting.
func unless(word, standard string) string {
	if word == standard {
		return ""
	}
	return word
}

// backendChange has the backend as ADDR[:PORT] or as today's object.
type backendChange struct {
	api.BackendChange
	Backend textOrBackend `json:"backend"`
}

type textOrBackend struct {
	text   string
	object spec.Backend
}

func (b *textOrBackend) UnmarshalJSON(data []byte) error {
	if data[0] == '"' {
		return json.Unmarshal(data, &b.text)
	}
	return json.Unmarshal(data, &b.object)
}

func backend(q backendChange) (_ *api.BackendChange, err error) {
	b := q.Backend.object
	if q.Backend.text != "" {
		if b, err = spec.ParseBackend(q.Backend.text); err != nil {
			return nil, api.Invalid("backend %v", err)
		}
	} else if q.Weight == 0 {
		return nil, nil
	}
	b.Weight = cmp.Or(q.Weight, b.Weight)
	return &api.BackendChange{Service: q.Service, Backend: b, Remove: q.Remove}, nil
}

// policyRequest may have the keys of an answer, because both had one type.
type policyRequest struct {
	spec.Policy
	Ingress []policyRule `json:"ingress"`
	Egress  []policyRule `json:"egress"`
	Selects int          `json:"selects"`
}

type policyRule struct {
	spec.PolicyRule
	Ports []struct {
		spec.PolicyPort
		OldFirst uint16 `json:"first"`
	} `json:"ports"`
}

func policy(q policyRequest) (*spec.Policy, error) {
	q.Policy.Ingress, q.Policy.Egress = policyRules(q.Ingress), policyRules(q.Egress)
	return &q.Policy, nil
}

func policyRules(old []policyRule) (rules []spec.PolicyRule) {
	for _, r := range old {
		for _, p := range r.Ports {
			p.First = cmp.Or(p.First, p.OldFirst)
			r.PolicyRule.Ports = append(r.PolicyRule.Ports, p.PolicyPort)
		}
		rules = append(rules, r.PolicyRule)
	}
	return rules
}

// publishRequest has the two keys that only mean something in an answer.
type publishRequest struct {
	spec.Publish
	Key      string `json:"key"`
	Endpoint string `json:"endpoint"`
}

func publish(q publishRequest) (*spec.Publish, error) { return &q.Publish, nil }

func name(q api.Name) (*spec.Name, error) {
	return &spec.Name{Name: q.Name, Type: q.Type, Target: q.Target}, nil
}
