package policy

import (
	"testing"

	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

// composed returns the flags of a workload with the labels of Compose.
func composed(namespace, project, service string) string {
	return "--namespace " + namespace + " --label com.docker.compose.project=" + project +
		" --label com.docker.compose.service=" + service
}

// TestAllowFrom: one label protects a stack and its copies on both nodes, and the commands show it.
func TestAllowFrom(t *testing.T) {
	b := bed{scenario.Up(t, lab.Options{Nodes: 2, Nodefile: nodefile})}
	const label = " --label nodenet.io/allow-from=api:5432"
	db := b.Workload(1, "db", composed("shop", "shop", "db")+label+
		" --label nodenet.io/service=db:5432 --label nodenet.io/ingress=db.home.arpa")
	near := b.Workload(1, "near", composed("shop", "shop", "api"))
	far := b.Workload(2, "far", composed("shop", "shop", "api"))
	web := b.Workload(1, "web", composed("shop", "shop", "web"))
	intruder := b.Workload(2, "intruder", composed("shop", "copy", "api"))
	copyDB := b.Workload(2, "copydb", composed("staging", "staging", "db")+label)
	copyAPI := b.Workload(1, "copyapi", composed("staging", "staging", "api"))
	db.Serve(5432)
	copyDB.Serve(5432)
	production, staging := db.Addr+":5432", copyDB.Addr+":5432"
	b.want("each database admits its own API", get{near, production, true}, get{far, production, true},
		get{copyAPI, staging, true}, get{web, production, false}, get{intruder, production, false},
		get{copyAPI, production, false}, get{far, staging, false})

	const shown = `label nodenet\.io/allow-from=api:5432`
	list := b.Run("node2", "nodectl policy ls")
	b.Want(list, `^shop-db@\w+\.shop +\S*.*nodenet\.io/allow-from=api:5432 +1 +1 rule +- +label$`, `^staging-db@\w+\.staging `)
	name := b.Match(list, `^(shop-db@\S+)`)
	b.Want(b.Run("node2", "nodectl policy show "+name), `from labels com\.docker\.compose\.service=api`)
	b.Want(b.Fail("node2", "nodectl policy rm "+name), `declared by the label nodenet\.io/allow-from of db\.shop`)
	b.Reject(b.Run("node2", "nodectl export"), "shop-db")
	b.Want(b.Run("node2", "nodectl policy test --from far.shop --to db.shop:5432"), `ingress +allowed: `+shown)
	denied := b.Fail("node2", "nodectl policy test --from web.shop --to db.shop:5432")
	b.Want(denied, `denied: isolated by `+shown, `kernel +node1 drops it in chain ingress`)
	b.Want(b.Run("node2", "nodectl explain "+name), shown, `admits +ok +api on 5432/tcp: far\.shop, near\.shop`)
	b.Want(b.Run("node2", "nodectl explain copydb.staging"), shown, `admits +ok +api on 5432/tcp: copyapi\.staging`)
	b.Want(b.Fail("node1", "nodectl explain "+production+" --from web.shop"), `limited by `+shown, `add the client's service`)

	// The label does not list the ingress, so not even that of its own node connects.
	b.Until("node1", "curl -sk -o /dev/null -w %{http_code} --resolve db.home.arpa:443:192.168.1.11 https://db.home.arpa/", `^503$`)
	b.Want(b.Run("node1", "nodectl ingress ls"), shown+` keeps the ingress`)

	b.add("node1", "policy open.shop {\n ingress\n}")
	b.Applied(1)
	b.want("a policy does not widen the label", get{far, production, true}, get{web, production, false})
}

// TestAllowFromFirstPacket: without any stored policy, no packet of a denied client arrives while the label comes and goes.
func TestAllowFromFirstPacket(t *testing.T) {
	tr := newTraffic(t)
	tr.send("allowed", tr.Workload(2, "api", "--label com.docker.compose.service=api"), dbSockets...)
	tr.send("denied", tr.Workload(1, "near", ""), dbSockets...)
	tr.send("denied", tr.Workload(2, "far", ""), dbSockets...)
	tr.serve("db")
	for range 3 {
		tr.Run("node1", attachDB+" --label nodenet.io/allow-from=api")
		tr.holds("after attach")
		tr.Run("node1", "nodectl detach db")
	}
}
