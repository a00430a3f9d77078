package kubernetes

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"nodenet/test/harness/kube"
	"nodenet/test/harness/scenario"
	"nodenet/test/harness/servers"
)

// world is two nodes of Kubernetes and a Docker host.
type world struct {
	*kube.Cluster
	s                     *scenario.Scenario
	server1, server2, box *servers.Server
}

// The steps build on each other. nodenet has only the rights of its manifest.
func TestSystemKubernetes(t *testing.T) {
	s := scenario.New(t)
	c := kube.Boot(s, servers.Package(t), kube.Options{Nodes: 2, DockerHosts: 1, DualStack: true})
	w := world{Cluster: c, s: s, server1: c.Nodes[0], server2: c.Nodes[1], box: c.DockerHosts[0]}
	w.box.Run("nodectl runtime setup --restart; docker tag bb busybox:1.37")
	w.asPlugin()

	guide := w.Read("docs/guides/kubernetes.md")
	guide.Follow("Set up")
	w.server1.Until("nodectl endpoints | grep '^redis.redis .*app=redis'") // it is older than the watcher
	guide.Follow("Pods and containers")
	lab := w.Read("docs/labs/34-kubernetes.md")
	for len(lab.Steps) > 0 {
		lab.Follow(lab.Steps[0].Section)
	}
	w.mistakes()
	w.workerReadsNoSecrets()
	w.fromTheLAN()
	w.policies()
	w.secondRange()
	w.allocations()
	w.rollingUpdate()
	w.server1.Run("nodectl encryption on")
	w.apiServerDown()
	w.writerFails()
	w.undo()
	w.backToKubeProxy()
}

// fetch is a request that gives up soon.
const fetch = "timeout 2 wget -qO- "

// asPlugin begins with the defaults of both sides, and without the watcher.
func (w world) asPlugin() {
	w.s.Want(w.server1.Run("nodectl runtime setup"), `^Kubernetes\s+created`, `resolver has 10\.96\.0\.10`, "node ports 30000-32767 overlap")
	w.server2.Run("nodectl runtime setup")
	w.server2.Until(`nodectl status -o json | grep kubernetes-clash`)
	w.server1.Run("kubectl create namespace redis")
	w.server1.Until("kubectl get -n redis serviceaccount default")
	w.AwaitNodes()
	w.Apply(kube.Pod("redis", "redis", w.server2))
	w.server1.Until(`nodectl endpoints | grep '^redis\.redis '`)
}

// onLAN repeats curl on another machine until its output has a text.
func (w world) onLAN(want string, args ...string) {
	w.s.T().Helper()
	w.s.Eventually("curl "+strings.Join(args, " "), servers.Soon, func() error {
		out, _ := w.Client(append([]string{"curl", "-sS", "-m", "2"}, args...)...).CombinedOutput()
		if !strings.Contains(string(out), want) {
			return fmt.Errorf("got %q, want %q", out, want)
		}
		return nil
	})
}

// mistakes of the set-up leave the node and the pool as they are, which the next step shows.
func (w world) mistakes() {
	w.s.Want(w.server2.Run("nodectl kubernetes setup --node-name sever2 2>&1 || true"), "sever2 is not this node's name")
	w.server1.Run("nodectl kubernetes manifest | kubectl apply -f -")
	w.s.Want(w.server1.Run("kubectl -n kube-system get configmap nodenet -o jsonpath={.data}"), `"pool":"192\.168\.1\.200-`)
	w.server1.Run(`kubectl -n kube-system patch configmap nodenet -p '{"data": {"pool": "192.168.1.200-209"}}'`)
	w.box.Until("nodectl status | grep 'not an address, a prefix or a range'")
	w.server1.Run("kubectl patch service watch -p '{\"spec\": {\"sessionAffinity\": \"ClientIP\"}}'")
	w.box.Until("nodectl service show watch | grep ^affinity")
	w.s.Want(w.box.Run("nodectl service show watch"), `announce +yes`, `watch-\S+ +server[12]`)
	w.server1.Run("nodectl kubernetes manifest --pool 192.168.1.200-192.168.1.209 | kubectl apply -f -")
}

// workerReadsNoSecrets tries both credentials of server2. An earlier manifest gave its token the right.
func (w world) workerReadsNoSecrets() {
	const canI = "kubectl --kubeconfig /etc/nodenet/nodenet.kubeconfig auth can-i list secrets -A"
	w.server1.Run(`kubectl patch clusterrole nodenet --type json \
		-p '[{"op": "add", "path": "/rules/-", "value": {"apiGroups": [""], "resources": ["secrets"], "verbs": ["list"]}}]'`)
	w.server2.Until("nodectl status -o json | grep kubernetes-secrets-exposed")
	w.server1.Run("nodectl kubernetes manifest | kubectl apply -f -; " + canI)
	w.server2.Until("{ " + canI + " || true; } | grep -x no")
	w.s.Want(w.server2.Run("! kubectl --kubeconfig /etc/kubernetes/kubelet.conf -n kube-system get secret nodenet-secrets 2>&1"),
		"Forbidden")
}

func (w world) fromTheLAN() {
	w.onLAN("watch-", "http://192.168.1.200")
	w.onLAN("wear-", "http://192.168.1.13:30080")
	w.server1.Run(`openssl req -x509 -newkey ed25519 -nodes -subj /CN=from-a-secret -addext subjectAltName=DNS:tls.example.com \
			-keyout key -out crt 2>/dev/null
		kubectl create secret tls store --cert crt --key key
		kubectl create ingress tls --class nodenet --rule 'tls.example.com/watch*=watch:80,tls=store' --default-backend wear:80
		kubectl create ingress admin --class nodenet --rule 'tls.example.com/admin*=wear:80' \
			--annotation nginx.ingress.kubernetes.io/auth-type=basic`)
	at := []string{"-k", "--resolve", "tls.example.com:443:192.168.1.13", "--resolve", "tls.example.com:80:192.168.1.13"} // the Docker host
	w.onLAN("CN=from-a-secret", append(at, "-v", "https://tls.example.com")...)
	w.onLAN("wear-", append(at, "https://tls.example.com")...)
	w.onLAN(" 308 ", append(at, "-i", "http://tls.example.com")...)
	w.onLAN(" 403", append(at, "-i", "https://tls.example.com/admin")...)
	w.box.Until("nodectl status | grep 'Ingress default/admin is closed'")
	w.server1.Run("kubectl delete ingress admin")
}

func (w world) policies() {
	w.Apply(`{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: store}, spec: {podSelector: {}, ingress: [{
		ports: [{port: http}], from: [{podSelector: {matchExpressions: [{key: run, operator: In, values: [client]}]}}]}]}}`)
	w.box.Run("docker run -d --name impostor --network pods --label run=client bb sleep 1d")
	w.server1.Until("! kubectl exec web -- " + fetch + "wear")
	w.server1.Run("kubectl exec client -- " + fetch + "wear; kubectl exec web -- " + fetch + "db") // the container stays open
	w.box.Run("if docker exec impostor " + fetch + "wear; then false; fi; docker rm -f impostor")
	w.s.Want(w.box.Run("nodectl explain http://store.example.com/wear || true"), "beside the NetworkPolicy")
	for _, node := range []*servers.Server{w.server1, w.server2, w.box} { // with or without a pod of its own
		w.onLAN(" 503 ", "-i", "-H", "Host: store.example.com", "http://"+node.Addr+"/wear")
	}
	w.server1.Until("kubectl describe ingress store | grep 'NetworkPolicy default/store keeps the ingress'")
	w.server1.Run("kubectl delete networkpolicy store")
	w.box.Until("docker exec db " + fetch + "wear")
}

// secondRange has the addresses of k3s, which lie outside nodenet's service ranges.
func (w world) secondRange() {
	w.Apply(`{apiVersion: networking.k8s.io/v1, kind: ServiceCIDR, metadata: {name: k3s}, spec: {cidrs: [10.43.0.0/16, "fd00:43::/112"]}}`)
	w.server1.Run("kubectl wait --for=condition=Ready servicecidr k3s")
	w.server1.Until(`kubectl apply -f - <<-END
		{apiVersion: v1, kind: Service, metadata: {name: dual}, spec: {ipFamilyPolicy: RequireDualStack,
		 clusterIP: 10.43.7.7, clusterIPs: [10.43.7.7, "fd00:43::99"], selector: {app: wear}, ports: [{port: 80}]}}
	END`)
	w.Apply(`{apiVersion: v1, kind: Service, metadata: {name: kube-dns, namespace: kube-system}, spec: {clusterIP: 10.43.0.10,
		ports: [{name: udp, port: 53, protocol: UDP}, {name: tcp, port: 53}]}}`)
	w.server1.Until("kubectl exec client -- nslookup -type=aaaa dual.default.svc.cluster.local 10.43.0.10 | grep fd00:43::99")
	for _, addr := range []string{"10.43.7.7", "[fd00:43::99]"} {
		w.server1.Until("kubectl exec client -- " + fetch + "http://" + addr)
		w.box.Until("docker exec db " + fetch + "http://" + addr + "; curl -fsm 2 http://" + addr)
	}
}

// allocations of nodenet stay in the bands that Kubernetes leaves to users, whichever part of the ranges a node has.
func (w world) allocations() {
	for _, srv := range w.Servers {
		out := srv.Run("nodectl service add own-" + srv.Name + " --port 80 --select app=wear --node-port auto -o json")
		w.s.Want(out, `"10\.96\.(0\.\d+|1\.0)"`, `"nodePort": 300[0-8]\d`)
	}
	w.box.Until("docker exec db " + fetch + "own-server3") // it selects pods
	w.s.Want(w.box.Run("nodectl service add mine --port 80 --vip 10.96.0.1 2>&1 || true"), "belongs to service kubernetes.default")
	w.s.Want(w.box.Run("nodectl service rm wear 2>&1 || true"), "is an object of Kubernetes")
}

// rollingUpdate replaces all pods while each has open requests.
func (w world) rollingUpdate() {
	w.Apply(`{apiVersion: apps/v1, kind: Deployment, metadata: {name: slow}, spec: {replicas: 2, selector: {matchLabels: {app: slow}},
		template: {metadata: {labels: {app: slow}}, spec: {terminationGracePeriodSeconds: 5, containers: [{name: c, image: "busybox:1.37",
		command: [nc, -ll, -p, "80", -e, sh, -c, "sleep 2; hostname"], readinessProbe: {tcpSocket: {port: 80}, periodSeconds: 1}}]}}}}`)
	w.server1.Run("kubectl expose deployment slow --port 80; kubectl rollout status deployment slow")
	w.box.Until("docker exec db sh -c 'sleep 3 | nc slow 80' | grep slow-")
	w.box.Run(`docker exec -d db sh -c 'until [ -e /tmp/stop ]; do (sleep 4 | nc slow 80 | grep slow- || echo failed) >>/tmp/replies 2>&1 &
		sleep 0.2; done; wait; touch /tmp/stopped'`)
	w.server1.Run(`old=$(kubectl get pod -l app=slow -o name); kubectl rollout restart deployment slow
		kubectl rollout status deployment slow; kubectl wait --for=delete --timeout=2m $old`)
	w.box.Until("docker exec db sh -c 'touch /tmp/stop; test -e /tmp/stopped'")
	replies := w.box.Run("docker exec db sort -u /tmp/replies")
	if names := strings.Fields(replies); len(names) < 3 || strings.Count(replies, "slow-") != len(names) {
		w.s.T().Errorf("want responses of old and new pods, and nothing else:\n%s", replies)
	}
}

func (w world) apiServerDown() {
	w.Apply(`{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: closed}, spec: {podSelector: {matchLabels: {run: web}}}}`)
	w.box.Until("! docker exec db " + fetch + "web")
	w.KillAPIServer()
	w.Each("systemctl restart nodenet")
	w.server2.Until("nodectl status -o json | grep kubernetes-unreachable")
	w.box.Until("docker exec db " + fetch + "wear")
	w.box.Run("if docker exec db " + fetch + "web; then false; fi")
	w.onLAN("watch-", "http://192.168.1.200")
	w.onLAN("CN=from-a-secret", "-kv", "--resolve", "tls.example.com:443:192.168.1.12", "https://tls.example.com")
	w.StartAPIServer()
	w.server1.Until("kubectl delete networkpolicy closed")
	w.box.Until("docker exec db " + fetch + "web")
}

func (w world) writerFails() {
	w.box.Until("nodectl status | grep 'mirrored by'")
	writer := w.server1
	if strings.Contains(w.box.Run("nodectl status || true"), "mirrored by server2") {
		writer = w.server2
	}
	writer.Run("systemctl stop nodenet")
	w.server1.Run("kubectl create service externalname alias --external-name db.default.pod.cluster.local")
	w.box.Until("docker exec db " + fetch + "alias")
	writer.Run("systemctl start nodenet")
	for _, srv := range w.Servers {
		srv.Until("nodectl status | grep -E '^kubernetes +ok'")
	}
}

func (w world) undo() {
	w.s.Want(w.server1.Run("nodectl kubernetes setup --undo"), "stay in force, because of server2")
	w.server1.Until("nodectl status | grep 'has pods, but does not watch'")
	w.s.Want(w.server2.Run("nodectl kubernetes setup --undo"), "removed the Services")
	w.box.Until("! nodectl service ls | grep wear.default && ! ip route | grep 10.43.0.0")
}

// backToKubeProxy keeps nodenet as the CNI plugin. Its resolver has the address of kube-dns.
func (w world) backToKubeProxy() {
	w.server1.Run("kubectl -n kube-system delete service kube-dns")
	for _, srv := range w.Servers {
		srv.Run("nodectl service rm own-" + srv.Name)
	}
	w.StartAddons()
	w.Apply(kube.Pod("default", "new1", w.server1), kube.Pod("default", "new2", w.server2))
	for _, pod := range []string{"client", "new1", "new2"} {
		w.server1.Until("kubectl exec " + pod + " -- timeout 2 nc kubernetes.default 443 </dev/null")
		w.server1.Until("kubectl exec " + pod + " -- " + fetch + "wear")
	}
	for _, srv := range w.Nodes {
		w.onLAN("wear-", "http://"+srv.Addr+":30080")
		srv.Until("busybox nslookup -type=a kubernetes.default.svc.cluster.local 10.96.0.10") // as pods on the host's network
		srv.Until("! ss -Htln | grep -E ':(80|443) '")
		srv.Until("nodectl status | grep 'sends the queries for 10.96.0.10 to CoreDNS'")
		report := srv.Run("nodectl doctor || true")
		if regexp.MustCompile(`(?m)^(kubernetes|lb|overlay|dns \w+) +FAIL`).MatchString(report) {
			w.s.T().Errorf("doctor on %s:\n%s", srv.Name, report)
		}
	}
	w.box.Run("docker exec db nslookup -type=a db.default.pod.cluster.local")
}
