package robustness

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"

	"nodenet/api"
)

// slots is the number of objects of each kind. With few of them, writes collide often.
const slots = 3

// generator draws operations of one command. It returns the zero operation if the cluster offers none.
type generator struct {
	command string
	kind    string // of the objects that it writes
	weight  int    // 0: 1
	draw    func(draw) operation
}

// fileKinds are the kinds of objects in the files for apply.
var fileKinds = []string{"service", "name", "policy", "ingress", "reserve"}

// rivals reports whether two generators write the same objects.
func (g generator) rivals(h generator) bool {
	return g.kind == h.kind || g.kind == "file" && slices.Contains(fileKinds, h.kind) ||
		h.kind == "file" && slices.Contains(fileKinds, g.kind)
}

var generators = []generator{
	{command: "apply", kind: "file", weight: 3, draw: draw.apply},
	{command: "apply --prune", kind: "file", draw: draw.pruneWithoutImport},
	{command: "service add", kind: "service", weight: 2, draw: draw.addService},
	{command: "service set", kind: "service", draw: draw.set},
	{command: "service rm", kind: "service", draw: draw.remove},
	{command: "service backend add", kind: "service", weight: 2, draw: draw.backend},
	{command: "service backend rm", kind: "service", draw: draw.backend},
	{command: "service weight", kind: "weight", draw: draw.weight},
	{command: "service drain", kind: "draining", draw: draw.drainBackend},
	{command: "name add", kind: "name", weight: 2, draw: draw.addName},
	{command: "name rm", kind: "name", draw: draw.remove},
	{command: "policy add", kind: "policy", draw: draw.addPolicy},
	{command: "policy rm", kind: "policy", draw: draw.remove},
	{command: "ingress add", kind: "ingress", weight: 2, draw: draw.addRoute},
	{command: "ingress set", kind: "ingress", draw: draw.set},
	{command: "ingress rm", kind: "ingress", draw: draw.remove},
	{command: "reserve add", kind: "reserve", draw: draw.reserve},
	{command: "reserve rm", kind: "reserve", draw: draw.remove},
	{command: "lease import", kind: "reserve", draw: draw.importReservation},
	{command: "network add", kind: "network", weight: 2, draw: draw.addNetwork},
	{command: "network rm", kind: "network", draw: draw.remove},
	{command: "device add", kind: "device", draw: draw.addDevice},
	{command: "device rm", kind: "device", draw: draw.remove},
	{command: "trust add", kind: "trust", draw: draw.trust},
	{command: "trust deny", kind: "trust", draw: draw.trust},
	{command: "trust rm", kind: "trust", draw: draw.trust},
	{command: "trust open", kind: "mode", draw: draw.trust},
	{command: "trust close", kind: "mode", draw: draw.trust},
	{command: "dns upstream set", kind: "dns_upstream", draw: draw.dns},
	{command: "dns upstream rm", kind: "dns_upstream", draw: draw.dns},
	{command: "dns blocklist add", kind: "dns_blocklist", draw: draw.dns},
	{command: "dns blocklist rm", kind: "dns_blocklist", draw: draw.dns},
	{command: "dns block", kind: "dns_rule", draw: draw.dns},
	{command: "dns allow", kind: "dns_rule", draw: draw.dns},
	{command: "dns rule rm", kind: "dns_rule", draw: draw.dns},
	{command: "dns group add", kind: "dns_group", draw: draw.dns},
	{command: "dns group rm", kind: "dns_group", draw: draw.dns},
	{command: "dns log on", kind: "dns_log", draw: draw.dns},
	{command: "dns log off", kind: "dns_log", draw: draw.dns},
	{command: "dns option set", kind: "dns_options", draw: draw.dnsOptions},
	{command: "dns option rm", kind: "dns_options", draw: draw.dnsOptions},
	{command: "ui enable", kind: "web_ui", draw: draw.webUI},
	{command: "ui disable", kind: "web_ui", draw: draw.webUI},
	{command: "dns pause", kind: "dns_pause", draw: draw.dns},
	{command: "dns resume", kind: "dns_pause", draw: draw.dns},
	{command: "machine set", kind: "machine", draw: draw.machine},
	{command: "machine import", kind: "machine", draw: draw.machine},
	{command: "machine rm", kind: "machine", draw: draw.machine},
	{command: "machine pause", kind: "machine", draw: draw.machine},
	{command: "machine resume", kind: "machine", draw: draw.machine},
	{command: "node drain", kind: "drain", draw: draw.drainNode},
	{command: "attach", kind: "endpoint", weight: 3, draw: draw.attachAny},
	{command: "detach", kind: "endpoint", weight: 2, draw: draw.detachAny},
	{command: "exec", kind: "endpoint", draw: func(d draw) operation { return d.op("-- true") }},
	{command: dhcpClient, kind: "endpoint", draw: func(d draw) operation { return d.lease(d.node) }},
	{command: "lease end", kind: "endpoint", draw: draw.detachAny},
	{command: "publish add", kind: "publish", draw: draw.publish},
	{command: "publish rm", kind: "publish", draw: draw.publish},
	{command: "publish ipv6 on", kind: "mode", draw: draw.publishIPv6},
	{command: "publish ipv6 off", kind: "mode", draw: draw.publishIPv6},
}

// draw is what a generator gets.
type draw struct {
	*cluster
	*rand.Rand
	command    string
	node, slot int
}

func (d draw) op(args string, writes ...write) operation {
	return operation{node: d.node, cmdline: "nodectl " + d.command + " " + args, writes: writes}
}

func (op operation) unless(refusal string) operation { op.refusal = refusal; return op }
func (op operation) reading(stdin string) operation  { op.stdin = stdin; return op }

var nameFormats = map[string]string{
	"service": "svc%d.default", "name": "name%d.example.com", "policy": "policy%d.default",
	"ingress": "route%d.example.com", "reserve": "pods/10.244.250.1%d", "network": "net%d", "device": "device%d",
	"trust": "10.2%d.0.0/16",
}

func inSlot(kind string, slot int) object { return object{kind, fmt.Sprintf(nameFormats[kind], slot)} }

func (d draw) object(kind string) object { return inSlot(kind, d.slot) }
func (d draw) server() string            { return pick(d.Rand, servers...) }

// Refusals that several commands share.
const (
	missing   = `nodectl: (there is )?no |has no backend|is not reserved`
	portTaken = `node port \d+`
	reserved  = `is reserved`
)

const fixedNodePort = "port 7000/tcp nodeport 31000"

// declare draws an object of a file, in the words of export.
func (d draw) declare(kind string) write {
	o := d.object(kind)
	switch kind {
	case "service":
		ports := pick(d.Rand, []string{"port 7000/tcp"}, []string{"port 7000/tcp", "nodeport"},
			[]string{fixedNodePort})
		backends := pick(d.Rand, "backend "+d.server(), "select app="+app(d.IntN(slots)))
		if allowlist := d.perhaps(serviceAllowlist); strings.Contains(strings.Join(ports, " "), "nodeport") {
			ports = append(ports, allowlist...)
		}
		return put(o, append(ports, backends)...)
	case "name":
		return put(o, "A "+d.server())
	case "policy":
		return put(o, "select app="+app(d.slot), pick(d.Rand, "deny ingress", "deny egress"))
	case "ingress":
		redirect := "redirect https://" + pick(d.Rand, "a", "b", "c") + ".example.com"
		return put(o, append(d.perhaps(routeAllowlist), "allow_http", redirect)...)
	}
	return put(o, fmt.Sprintf("52:54:00:00:0%d:0%d", d.slot, d.IntN(2)))
}

// text returns the object as a file has it.
func (w write) text() string {
	if w.kind == "name" || w.kind == "reserve" {
		return fmt.Sprintf("%s %s\n", w.object, w.value[0])
	}
	return fmt.Sprintf("%s {\n%s\n}\n", w.object, strings.Join(w.value, "\n"))
}

func (d draw) apply() operation {
	op := d.op("-f - --adopt --prune --force -o json").reading(fmt.Sprintf("owner file%d\n", d.slot))
	var blocks []block
	for _, kind := range fileKinds {
		w := d.declare(kind)
		blocks = append(blocks, block{w, w.text()})
	}
	var wanted, omitted []write
	for _, b := range append(blocks, d.furtherBlocks()...) {
		if d.IntN(3) > 0 {
			wanted = append(wanted, b.write)
			op.stdin += b.source
		} else {
			omitted = append(omitted, remove(b.object))
		}
	}
	op.then = func(out string, err error) []write {
		var done api.Applied
		if err == nil {
			d.must(json.Unmarshal([]byte(out), &done))
		}
		return d.applied(done, err != nil, wanted, omitted)
	}
	return d.guarded(op.unless(portTaken + "|no node node1"))
}

// applied returns the writes of an apply, by its response. One that failed may have made all of them.
func (d draw) applied(done api.Applied, failed bool, wanted, omitted []write) (writes []write) {
	lists := func(o object, actions ...string) bool {
		kind := strings.Replace(o.kind, "file-port", "publish", 1)
		return failed || slices.ContainsFunc(done.Changes, func(c api.ObjectChange) bool {
			return c.Kind == kind && strings.Contains(c.Name, o.name) && slices.Contains(actions, c.Action)
		})
	}
	inMinority := strings.Contains(strings.Join(done.Warnings, "\n"), "this node reaches only") && !d.onRelease()
	for _, w := range wanted {
		marked := func(l api.Lapse) bool { return l.Kind == w.kind && l.Name == w.name }
		w.opens = failed || d.onRelease() || slices.ContainsFunc(done.Lapses, marked)
		if !inMinority || lists(w.object, api.ActionAdd, api.ActionChange) {
			writes = append(writes, w)
		}
	}
	for _, w := range omitted {
		if lists(w.object, api.ActionRemove) {
			writes = append(writes, w)
		}
	}
	return writes
}

// block is a write with its text in a file.
type block struct {
	write
	source string
}

// filePort is the first port that files publish, on node1.
const filePort = 8100

// furtherBlocks draws a weight, a published port, a device and DNS settings. Commands write other weights and ports,
// because they keep them in other records, for which the later write need not win.
func (d draw) furtherBlocks() []block {
	port, target := fmt.Sprint(filePort+d.slot, "/tcp"), d.server()+":7000"
	blocks := []block{{put(object{"file-port", "node1:" + port}, target), "publish node1 " + port + " " + target + "\n"}}
	if weight := pick(d.Rand, "2", "3"); d.slot == 0 {
		blocks = append(blocks, block{put(object{"weight", servers[1]}, weight),
			"weight fixed " + servers[1] + " " + weight + "\n"})
	}
	if d.encrypted {
		o := object{"device", fmt.Sprint("laptop", d.slot)}
		key := base64.StdEncoding.EncodeToString(bytes.Repeat([]byte{byte(1 + 2*d.slot + d.IntN(2))}, 32))
		blocks = append(blocks, block{put(o, nodeName(d.node)),
			put(o, "public_key "+key, "network pods", "node "+nodeName(d.node)).text()})
	}
	return slices.Concat(blocks, d.dnsBlocks(), d.machineBlocks())
}

func (d draw) pruneWithoutImport() operation {
	op := d.op("-f -").unless("unmounted")
	op.invalid = true
	return op.reading(fmt.Sprintf("owner file%d\nimport %s/unmounted/*.conf\nname kept%[1]d.example.com 192.0.2.1\n",
		d.slot, d.Dir()))
}

func (d draw) remove() operation {
	o := d.object(strings.Fields(d.command)[0])
	op := d.op(o.name, remove(o)).unless(missing + `|network \S+ (still )?has`)
	if o.kind == "device" {
		return op.needing(deviceNode)
	}
	return op
}

func (d draw) addService() operation {
	w := d.declare("service")
	flags := strings.NewReplacer(" nodeport ", " --node-port ", "--nodeport", "--node-port auto")
	// It ends by showing the service, which another node may have removed by then.
	return d.guarded(d.op(w.name+flags.Replace(" --"+strings.Join(w.value, " --")), w).unless(portTaken + "|" + missing))
}

func (d draw) backend() operation {
	o, addr, change := d.object("service"), d.server(), addLine
	if d.command == "service backend rm" {
		change = removeLine
	}
	return d.op(o.name+" "+addr, change(o, "backend "+addr)).unless(missing)
}

func (d draw) weight() operation {
	o, weight := object{"weight", servers[0]}, pick(d.Rand, "2", "3", "default")
	if weight == "default" {
		return d.op("fixed "+o.name+" default", remove(o))
	}
	return d.op("fixed "+o.name+" "+weight, put(o, weight))
}

func (d draw) drainBackend() operation {
	return d.drain("fixed "+servers[1], object{"draining", servers[1]})
}

func (d draw) drainNode() operation {
	name := nodeName(d.slot + 1)
	return d.drain(name+" --force", object{"drain", name})
}

func (d draw) drain(args string, o object) operation {
	return pick(d.Rand, d.op(args+" --detach", put(o, exists)), d.op(args+" --detach --undo", remove(o)))
}

func (d draw) addName() operation {
	w := d.declare("name")
	return d.op(w.name+" "+w.value[0], addLine(w.object, w.value[0]))
}

func (d draw) addPolicy() operation {
	w := d.declare("policy")
	return d.guarded(d.op("-f -", w).reading(w.text()))
}

func (d draw) addRoute() operation {
	w := d.declare("ingress")
	flags := strings.Replace(" --"+strings.Join(w.value, " --"), "allow_http", "allow-http", 1)
	return d.guarded(d.op(w.name+flags, w))
}

func (d draw) reserve() operation {
	w := d.declare("reserve")
	return d.op(w.name+" "+w.value[0], w).unless(reserved)
}

func (d draw) importReservation() operation {
	w := d.declare("reserve")
	return d.op("-", w).reading("dhcp-host=" + w.value[0] + "," + strings.TrimPrefix(w.name, "pods/") + "\n").
		unless(reserved)
}

func (d draw) addNetwork() operation {
	o := d.object("network")
	return d.op(o.name, put(o, exists)).unless("exists|was removed on another node").needing(founderOrDeputy)
}

func (d draw) addDevice() operation {
	if !d.encrypted {
		return operation{}
	}
	o := d.object("device")
	grants := ""
	grants = pick(d.Rand, "", " --ingress --host-port 22", " --exit")
	return d.op(o.name+grants+" --network pods --node "+nodeName(d.node), put(o, nodeName(d.node))).unless("exists")
}

var trustMode = object{"trust", "open"}

func (d draw) trust() operation {
	o, verb := d.object("trust"), strings.TrimPrefix(d.command, "trust ")
	switch verb {
	case "open":
		return d.op("", put(trustMode, exists))
	case "close":
		return d.op("", remove(trustMode))
	case "rm":
		return d.remove()
	}
	return d.op(o.name, put(o, verb))
}

func (d draw) attachAny() operation {
	if network := d.object("network"); d.IntN(3) == 0 && d.agreed[network] != nil {
		op := d.attach(d.node, "isolated", "--network "+network.name)
		// A network is put back if a workload starts on it while another node removes it.
		op.writes = append(op.writes, write{object: network, value: lines(exists), unknown: true})
		return op.unless("is not declared on this node").needing(rangeOwner) // for its first block there
	}
	return d.attach(d.node, app(d.slot), serviceLabels(app(d.slot)))
}

func (d draw) detachAny() operation {
	for _, w := range d.workloads {
		if w.node == d.node && w.held && w.app != probe && w.app != vault &&
			(w.app == machine) == (d.command == "lease end") {
			return d.detach(w)
		}
	}
	return operation{}
}

func published(node, port int) object { return object{"publish", fmt.Sprintf("node%d:%d", node, port)} }

var ipv4Only = object{"publish-ipv6", "off"}

func (d draw) publishIPv6() operation {
	if d.command == "publish ipv6 off" {
		return d.op("", put(ipv4Only, exists))
	}
	return d.op("", remove(ipv4Only))
}

func (d draw) publish() operation {
	port, target := 8000+d.slot, d.find(d.node, probe)
	if d.command == "publish rm" {
		return d.op(fmt.Sprint(port), remove(published(d.node, port))).unless(missing)
	}
	return d.op(fmt.Sprintf("%d %s:7000", port, target.name), put(published(d.node, port), target.addrs[0].String())).
		unless("published already")
}
