package sample

import (
	"nodenet/api"
	"nodenet/config"
	"nodenet/daemon/controller/hostdns"
	"nodenet/daemon/controller/snapshot"
	"nodenet/daemon/kubernetes"
	"nodenet/daemon/node"
	"nodenet/daemon/runtime/setup"
	"nodenet/internal/control/nodeadd"
	"nodenet/internal/lab"
)

// Commands returns the commands that need nothing but a daemon with the Answers, with their arguments.
// One writes the new file snapshot, and one reads a file with policies.
func Commands(snapshot, policies string) map[string]string {
	return map[string]string{
		"status": "", "doctor": "", "explain": "web", "peers": "", "conflicts": "", "version": "", "confirm": "",
		"kubernetes manifest": "",
		"events":              "", "ipam": "", "ipam explain": Addr, "endpoints": "", "routes": "", "links": "", "fdb": "",
		"lease ls": "", "lease end": Addr, "reserve add": Addr + " printer", "reserve rm": Addr, "reserve ls": "",
		"lease import": "/dev/null",
		"lb dump":      "", "lb trace": AddrPort + " --from 192.0.2.2",
		"firewall status": "", "firewall integrate": "docker", "firewall remove": "",
		"dns query": "web", "dns trace": "web", "dns wait": "web", "dns top": "", "dns stats": "", "dns log show": "",
		"attach": "--mode host --name web", "detach": "web", "runtime adopt": "db",
		"token": "", "token ls": "", "token revoke": "0a", "leave": "--yes",
		"dns upstream set": "127.0.0.1:1 --domain b.example", "dns upstream rm": "b.example", "dns upstream ls": "",
		"dns blocklist ls": "", "dns blocklist refresh": "", "dns flush": "",
		"dns blocklist add": "/etc/hosts", "dns blocklist rm": "/etc/hosts", "dns pause": "", "dns resume": "",
		"dns block": "b.example", "dns allow": "b.example", "dns rule rm": "b.example", "dns rule ls": "",
		"dns option set": "--allow-bypass", "dns option rm": "allow-bypass", "dns option ls": "",
		"ui enable": "--password-file " + policies, "ui disable": "",
		"dns group add": "kids tv", "dns group rm": "kids", "dns group ls": "", "dns log on": "", "dns log off": "",
		"service add": "web --port 80", "service rm": "web", "service ls": "", "service show": "web",
		"service backend add": "web " + Addr, "service backend rm": "web " + Addr,
		"service weight": "web x 1", "service drain": "web x",
		"publish add": "80 " + AddrPort, "publish rm": "80", "publish ls": "", "handover": "80",
		"publish ipv6 status": "", "publish ipv6 on": "", "publish ipv6 off": "",
		"ingress add": "a.example web", "ingress rm": "a.example", "ingress ls": "", "ingress show": "a.example",
		"ingress set": "a.example --compress", "service set": "web --check tcp",
		"ingress ca": "", "ingress trace": "a.example", "ingress traefik": "", "ingress proxies": "web",
		"policy add": "-f " + policies, "policy rm": "text.text", "policy ls": "", "policy show": "text.text",
		"policy test": "--from a --to b:80",
		"name add":    "a.example " + Addr, "name rm": "a.example", "name ls": "",
		"network add": "apps", "network rm": "apps", "network ls": "", "network show": "text", "node ls": "",
		"apply": "-f " + policies, "diff": "-f " + policies, "export": "",
		"machine ls": "", "machine show": "tv", "machine set": "tv --name TV", "machine merge": "tv radio",
		"machine rm": "tv", "machine pause": "tv", "machine resume": "tv", "machine why": "tv b.example",
		"ipam addresses": "", "ipam scan": "home",
		"machine import": "/dev/null", "machine export": "",
		"device add": "laptop", "device rm": "laptop", "device ls": "",
		"node forget": "node2", "node evicted": "", "node readmit": "node2", "node drain": "node2 --detach",
		"node acknowledge": "",

		"secret status": "", "secret rotate": "", "wait": "--converged", "snapshot save": snapshot,
		"trust ls": "", "trust add": "192.0.2.0/24", "trust deny": "192.0.2.0/24", "trust rm": "192.0.2.0/24",
		"trust close": "", "trust open": "", "exposure": "", "announcements": "",
		"encryption on": "", "encryption off": "", "encryption status": "",
	}
}

// Printed returns what the commands print that need or change the machine.
func Printed() map[string]any {
	return map[string]any{
		"init": Filled[node.Membership](), "join": Filled[node.Membership](), "check": Filled[config.Config](),
		"cleanup": Filled[api.Changes](), "cni install": Filled[api.Changes](),
		"kubernetes setup": Filled[[]kubernetes.SetupResult](),
		"runtime setup":    Filled[[]setup.Runtime](), "dns host-setup": Filled[hostdns.Plan](),
		"snapshot restore": Filled[snapshot.Restored](), "lab workload add": Filled[lab.Workload](),
		"node add": Filled[[]nodeadd.Result](), "node upgrade": Filled[[]nodeadd.UpgradeResult](),
	}
}
