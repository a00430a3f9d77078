package explain

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"nodenet/api"
	"nodenet/internal/controller"
	"nodenet/internal/state"
	"nodenet/spec/word"
)

// A connection is explained by the client's node, because its DNS server, rules and routes decide:
//
//	client ─► name ─► service, backend ─► peer ─► policy ─► way ─► workload, way back, listener ─► connection
//	                                                                (on the target's node)          (a real one)

// These RPCs ask the client's node. A URL has its own.
const methodConnection, methodRequest = "explain.connection", "explain.request"

// connectionLimit is how long that node may take, with its own questions to others.
const connectionLimit = 2 * time.Minute

// question is the connection that is asked about.
type question struct {
	From     string `cbor:"1,keyasint"`
	Host     string `cbor:"2,keyasint"`
	Port     uint16 `cbor:"3,keyasint"`
	Protocol string `cbor:"4,keyasint"`
	URL      string `cbor:"5,keyasint,omitempty"` // to request; empty: only connect
}

func parseURL(text string) (*url.URL, error) {
	u, err := url.Parse(text)
	switch {
	case err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Hostname() == "" || portOf(u) == 0:
		return nil, api.Invalid("the target is no valid URL: write http[s]://HOST[:PORT][/PATH], or TARGET:PORT")
	case u.User != nil:
		return nil, api.Invalid("explain sends no credentials: remove them from the URL")
	}
	return u, nil
}

func parseQuestion(from, to string) (q question, _ error) {
	if strings.Contains(to, "://") {
		u, err := parseURL(to)
		if err != nil {
			return q, err
		}
		return question{From: from, Host: u.Hostname(), Port: portOf(u), Protocol: "tcp", URL: to}, nil
	}
	hostPort, protocol, _ := strings.Cut(to, "/")
	host, port, err := net.SplitHostPort(hostPort)
	n, badPort := strconv.ParseUint(port, 10, 16)
	if err != nil || badPort != nil {
		return q, api.Invalid("target %q: write a URL or TARGET:PORT, such as web:80, dns:53/udp or [fd00::7]:80", to)
	}
	q = question{From: from, Host: host, Port: uint16(n), Protocol: cmp.Or(protocol, "tcp")}
	return q, q.validate()
}

func (q question) validate() error {
	switch {
	case q.Host == "":
		return api.Invalid("the target is missing before the port: write TARGET:PORT, such as web:80")
	case q.Port == 0:
		return api.Invalid("port 0: want 1 to 65535")
	case word.ProtocolNumber(q.Protocol) == 0:
		return api.Invalid("protocol %q: use tcp, udp or sctp", q.Protocol)
	}
	return nil
}

// client is where a connection starts: in a workload, on a node, or at an address outside the cluster.
type client struct {
	name     string
	node     state.NodeID        // that explains it
	endpoint *state.EndpointView // nil: no workload
	outside  netip.Addr          // invalid: a workload or a node
	settings settings
}

func (x *Explainer) clientCalled(v *state.View, name string) (client, error) {
	if name == "" {
		return client{name: v.NodeName(x.Self), node: x.Self}, nil
	}
	e, err := workloadCalled(v, name)
	switch {
	case err == nil && e.Mode == "host":
		c := client{name: e.FullName(), node: e.Owner}
		if e.Container != nil && e.Owner == x.Self {
			c.settings = settingsIn(e.Container.Netns)
		}
		return c, nil
	case err == nil:
		return client{name: nameOf(e), node: e.Owner, endpoint: e}, nil
	case api.CodeOf(err) != api.CodeNotFound:
		return client{}, err
	}
	n := nodeCalled(v, name)
	if a, err := netip.ParseAddr(name); err == nil {
		if n = nodeAt(v, a.Unmap()); n == nil {
			return client{name: name, node: x.Self, outside: a.Unmap().WithZone("")}, nil
		}
	}
	if n == nil {
		return client{}, api.Errorf(api.CodeNotFound, "client %s is no workload, node or address: "+
			"`nodectl endpoints` lists the workloads", name)
	}
	return client{name: n.Name, node: n.ID}, nil
}

func nameOf(e *state.EndpointView) string {
	if e.Name == "" {
		return e.Addrs[0].String()
	}
	return e.FullName()
}

// nodeAt returns the node that has an address, or nil. This node comes first, since bridges may share an address.
func nodeAt(v *state.View, a netip.Addr) (found *state.NodeView) {
	for i := range v.Nodes {
		if n := &v.Nodes[i]; (found == nil || n.Self) && slices.Contains(v.AddrsOf(n), a) {
			found = n
		}
	}
	return found
}

// Connection explains the connection that a query names.
func (x *Explainer) Connection(ctx context.Context, query url.Values) (*api.Trail, error) {
	q, err := parseQuestion(query.Get("from"), query.Get("to"))
	if err != nil {
		return nil, err
	}
	v := x.Store.Snapshot().View()
	from, err := x.clientCalled(v, q.From)
	if err != nil {
		return nil, err
	}
	t := &api.Trail{From: from.name, Steps: []api.Check{x.peer(v, from.node)}}
	switch {
	case from.node == x.Self:
		if t, err = x.connection(ctx, q); err != nil {
			return nil, err
		}
	case failed(t.Steps[0]):
		t.Steps[0].Detail = "the client's node " + t.Steps[0].Detail
		t.Summary = brokenAt(t.Steps[0])
	default:
		name, method := v.NodeName(from.node), methodConnection
		if q.URL != "" {
			method = methodRequest
		}
		if from.endpoint != nil {
			q.From = from.endpoint.Addrs[0].String() // there, the name may mean another workload
		}
		if t, err = controller.Ask[*api.Trail](ctx, x.Peers, from.node, method, connectionLimit, q); t == nil {
			return nil, api.Errorf(api.CodeNotReady, "query %s, the node of %s: %v; run the command there, "+
				"or upgrade that node if it is older", name, from.name, err)
		}
		foundBy(name, t.Steps)
		sum, _ := totals(t.Attempts)
		unproven := q.URL == "" && q.Protocol == "tcp" && sum.Answered == 0
		if proven, ok := strings.CutPrefix(t.Summary, itWorks); ok && unproven {
			t.Summary = fmt.Sprintf("%s%s is older, and does not wait for data: %s", itConnects, name, proven)
		}
	}
	t.Target = query.Get("to")
	if i := slices.IndexFunc(t.Steps, failed); i >= 0 {
		t.Summary = brokenAt(t.Steps[i]) + extent(t.Attempts)
	}
	return t, nil
}

// The starts of verdicts.
const itWorks, itConnects = "it works: ", "it connects, but "

// extent returns the end of a verdict for a fault that spares some connections.
func extent(all []api.Attempts) string {
	sum, worst := totals(all)
	switch {
	case sum.Succeeded == 0 || sum.Succeeded == sum.Tried:
		return ""
	case len(all) == 1:
		return fmt.Sprintf(" (%d of %d attempts succeed)", sum.Succeeded, sum.Tried)
	}
	return fmt.Sprintf(" (%d of %d attempts succeed, %d of %d to %s)", sum.Succeeded, sum.Tried, worst.Succeeded,
		worst.Tried, worst.To)
}

func brokenAt(c api.Check) string {
	if c.Node != "" {
		c.Name += " on " + c.Node
	}
	return fmt.Sprintf("broken at %s: %s", c.Name, c.Detail)
}

// inquiry is the work on one question, on the client's node.
type inquiry struct {
	*Explainer
	question
	v      *state.View
	client client
	place  place // of the client
	steps  []api.Check

	url, proxy *url.URL // nil: none. With a proxy, Host and Port are its own
	proven     string   // what was tried with success; empty: nothing
	caveat     string   // why the client may fail all the same; empty: no reason is known
	tallies    []tally
	translator stop // the node that must translate the destination in its field to; zero: none must
	untraced   bool // another address has failed already, so lost packets are not followed
}

// qualify adds a step that rules out the verdict "it works".
func (in *inquiry) qualify(step api.Check) {
	in.add(step)
	in.caveat = cmp.Or(in.caveat, step.Detail)
}

// blame makes a warning the cause of the failures after it, if there are any.
func (in *inquiry) blame(name string) {
	i := slices.IndexFunc(in.steps, func(c api.Check) bool { return c.Name == name && c.Status == api.CheckWarn })
	if i >= 0 && slices.ContainsFunc(in.steps[i:], failed) {
		in.steps[i].Status = api.CheckFail
	}
}

// verdict claims no more than was tried.
func (in *inquiry) verdict(attempts []api.Attempts) string {
	const noRequest = "; no request was sent"
	sum, _ := totals(attempts)
	counted := fmt.Sprintf("%d of %d attempts succeed", sum.Succeeded, sum.Tried)
	if len(attempts) > 1 {
		counted += fmt.Sprintf(", to %d addresses", len(attempts))
	}
	switch i := slices.IndexFunc(in.steps, failed); {
	case i >= 0:
		return brokenAt(in.steps[i])
	case in.proven == "":
		return "nothing is broken as far as can be seen"
	case in.caveat != "":
		return itConnects + in.caveat
	case sum.Succeeded < sum.Tried:
		return itConnects + "only " + counted
	case in.url != nil:
		return itWorks + counted + "; " + in.proven + in.untried()
	case sum.Answered == 0:
		return itConnects + "no data came back: " + counted + noRequest
	case sum.Answered < sum.Tried:
		share := fmt.Sprintf("%d of %d connections", sum.Answered, sum.Tried)
		return itConnects + "data came back on only " + share + noRequest
	}
	return itWorks + counted + ", and data came back" + noRequest + in.untried()
}

// untried returns the end of the verdict "it works" if an MTU black hole is not ruled out.
func (in *inquiry) untried() string {
	if in.Protocol == "tcp" && !slices.ContainsFunc(in.steps, func(c api.Check) bool { return c.Name == stepMTU }) {
		return ""
	}
	return "; large packets were not tried"
}

func (in *inquiry) add(steps ...api.Check) { in.steps = append(in.steps, steps...) }

func (in *inquiry) broken() bool { return slices.ContainsFunc(in.steps, failed) }

// connection explains a connection of a client of this node.
func (x *Explainer) connection(ctx context.Context, q question) (*api.Trail, error) {
	if err := q.validate(); err != nil {
		return nil, err
	}
	in := &inquiry{Explainer: x, question: q, v: x.Store.Snapshot().View()}
	var err error
	if in.client, err = x.clientCalled(in.v, q.From); err != nil {
		return nil, err
	}
	if in.client.node != x.Self {
		return nil, api.Errorf(api.CodeNotReady, "%s is not on this node", in.client.name)
	}
	if err := in.checkClient(ctx); err != nil {
		return nil, err
	}
	if q.URL != "" {
		if in.url, err = parseURL(q.URL); err != nil {
			return nil, err
		}
	}
	in.checkProxy()
	addrs, err := in.lookUp(ctx)
	if err != nil {
		return nil, err
	}
	t := &api.Trail{From: in.client.name}
	if len(addrs) > 0 {
		t.Addr = addrs[0]
		if err := in.reachAll(ctx, addrs); err != nil {
			return nil, err
		}
	}
	if in.proxy != nil && (in.proven == "" || in.isInternal(in.url.Hostname())) {
		in.blame("proxy")
	}
	for _, tried := range in.tallies {
		t.Attempts = append(t.Attempts, tried.Attempts)
	}
	t.Summary = in.verdict(t.Attempts)
	t.Steps = in.steps
	return t, nil
}

func (in *inquiry) checkClient(ctx context.Context) error {
	e := in.client.endpoint
	switch {
	case in.client.outside.IsValid():
		in.place.closed = "the client is outside the cluster"
		in.add(ok("client", "%s is outside the cluster, and enters by %s", in.client.name, in.v.NodeName(in.Self)))
	case e == nil:
		in.add(ok("client", "node %s itself", in.v.NodeName(in.Self)))
	default:
		in.place = placeOf(e)
		in.client.settings = settingsIn(in.place.netns)
		step, err := in.checkWorkload(ctx, "client", e)
		in.add(step)
		return err
	}
	return nil
}

// checkWorkload compares the interface of a workload of this node with its record.
func (x *Explainer) checkWorkload(ctx context.Context, name string, e *state.EndpointView) (api.Check, error) {
	if e.Refused != "" {
		return fail(name, "see `nodectl conflicts`", "%s: %s", nameOf(e), e.Refused), nil
	}
	var steps []api.Check
	var err error
	if e.Kind != state.EndpointDevice {
		steps, err = x.here(ctx, e.Addrs[0])
	}
	return fold(name, fmt.Sprintf("%s has %s in network %s", nameOf(e), e.Addrs[0], cmp.Or(e.Network, "none")), steps), err
}

// fold makes one step of many: the first that failed, or else one with a summary.
func fold(name, summary string, steps []api.Check) api.Check {
	i := slices.IndexFunc(steps, failed)
	if i < 0 {
		return ok(name, "%s", summary)
	}
	return guessing(fail(name, steps[i].Fix, "%s: %s", steps[i].Name, steps[i].Detail), steps[i].Guess)
}
