package services

import (
	"strings"
	"testing"

	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

const shopFile = `owner shop
network shop 10.60.0.0/16 {
    peer pods
}
service web.shop {
    port 80
    select app=web
    nodeport
}
ingress shop.example web.shop {
    allow_http
}
policy web.shop {
    ingress {
        port 80
    }
}
name db.example 192.0.2.7
reserve 10.60.0.200 printer
`

// One file is applied on a node that may not make networks, and changed and pruned on the one that may.
func TestSystemApply(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 2})
	s.File("shop.conf", shopFile)
	s.File("bad.conf", shopFile+"reserve 192.0.2.1 nowhere\n")
	s.Run("node1", "nodectl service add hand --port 80")

	s.Want(s.Fail("node2", "nodectl apply -f bad.conf"), "nothing was changed: reserve 192.0.2.1")
	s.Want(s.Run("node2", "nodectl apply -f shop.conf --dry-run"), "would add +network +shop", "6 to add, 0 unchanged")
	s.Want(s.Fail("node2", "nodectl diff -f shop.conf"), `\+ name db.example A 192.0.2.7`)
	s.Reject(s.Run("node2", "nodectl export"), "shop")
	s.Want(s.Run("node2", "nodectl apply -f shop.conf"), "6 added, 0 unchanged")

	s.Until("node1", "nodectl network ls", "shop +10.60.0.0/16")
	web := s.Workload(1, "web", "--network shop --namespace shop --label app=web")
	web.Serve(80)
	s.Until("node2", "curl -sm 5 --resolve shop.example:80:127.0.0.1 http://shop.example/", "web")
	s.Until("node1", "nodectl dns query db.example", "192.0.2.7")
	allocated := s.Match(s.Until("node1", "nodectl service ls", "web.shop .* 1/1"), `web.shop +(10\.\S+ +\S+)`)

	s.Run("node1", "nodectl wait --converged")
	s.Want(s.Shell("node1", "nodectl export | nodectl apply -f -"), "^7 unchanged")

	moved, _, _ := strings.Cut(strings.Replace(shopFile, "nodeport", "nodeport\n    affinity 1m", 1), "name db")
	s.File("moved.conf", moved)
	s.Want(s.Run("node1", "nodectl apply -f moved.conf --prune"), "1 changed, 2 removed, 3 unchanged")
	s.Until("node2", "nodectl diff -f moved.conf --prune")
	s.Want(strings.Join(strings.Fields(s.Run("node2", "nodectl service ls")), " "), "hand.default",
		strings.Join(strings.Fields(allocated), " "))

	s.File("empty.conf", "owner shop\n")
	s.Want(s.Fail("node2", "nodectl apply -f empty.conf --prune --force"), "network shop has workloads")
	s.Run("node1", "nodectl detach web.shop")
	s.Until("node2", "nodectl apply -f empty.conf --prune --force", "4 removed")
	s.Gone("node1", "nodectl network ls", "shop")
}

// A file on one node publishes a port of another. The port and the weight follow the workload's name.
func TestSystemApplyPortsAndWeights(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 2})
	const service = "owner shop\nservice web {\nport 80\nselect app=web\n}\n"
	s.File("old.conf", service)
	s.File("new.conf", service+"weight web a 7\npublish node2 8080 a:80\n")
	s.Want(s.Run("node1", "nodectl apply -f new.conf"), "3 added")
	s.Until("node2", "nodectl status", "there is no workload a")
	s.Workload(1, "a", "--namespace default --label app=web").Serve(80)
	s.Until("node2", "curl -fsm 5 http://127.0.0.1:8080/")
	s.Until("node2", "nodectl service show web -o json", `"weight": 7`)
	s.Until("node2", "nodectl diff -f new.conf")
	s.Want(s.Run("node1", "nodectl __complete explain publish ''"), "node2:8080/tcp")
	s.Want(s.Run("node1", "nodectl explain publish node2:8080/tcp"), "belongs to file shop")
	s.Want(s.Run("node1", "nodectl apply -f old.conf --prune"), "2 removed")
	s.Gone("node2", "nodectl publish ls", "8080")
}
