package kube

import "strings"

// StartPeer makes nodenet a plain CNI plugin beside kube-proxy in its nftables mode and CoreDNS. It needs
// Options.OwnRanges.
func (c *Cluster) StartPeer() {
	for _, srv := range c.Nodes {
		srv.Run(`nodectl runtime setup
			systemd-run --unit kube-proxy /opt/kubernetes/kube-proxy ` + proxyFlags)
	}
	c.AwaitNodes()
	c.Control.Until("kubectl get -n kube-system serviceaccount default")
	c.Write("Corefile", ".:53 {\n kubernetes cluster.local in-addr.arpa ip6.arpa {\n  pods insecure\n }\n cache 30\n}\n")
	c.Control.Run("kubectl create clusterrolebinding coredns --clusterrole cluster-admin --serviceaccount kube-system:default")
	c.Apply(`{apiVersion: v1, kind: Service, metadata: {name: kube-dns, namespace: kube-system}, spec: {clusterIP: `+resolver+`,
		selector: {k8s-app: kube-dns}, ports: [{name: udp, port: 53, protocol: UDP}, {name: tcp, port: 53}]}}`,
		`{apiVersion: v1, kind: Pod, metadata: {name: coredns, namespace: kube-system, labels: {k8s-app: kube-dns}}, spec: {
		enableServiceLinks: false, terminationGracePeriodSeconds: 1, nodeName: `+c.Nodes[len(c.Nodes)-1].Name+`,
		volumes: [{name: programs, hostPath: {path: /opt/kubernetes}}, {name: share, hostPath: {path: /share}}],
		containers: [{name: c, image: "`+Image+`", command: [/programs/coredns, -conf, /share/Corefile],
		volumeMounts: [{name: programs, mountPath: /programs}, {name: share, mountPath: /share}]}]}}`)
	c.Control.Until("kubectl wait -n kube-system --for=condition=Ready pod coredns")
}

var proxyFlags = strings.Join([]string{"--kubeconfig=/root/.kube/config", "--proxy-mode=nftables",
	"--cluster-cidr=10.244.0.0/16,fd00:244::/112", "--conntrack-max-per-core=0", "--oom-score-adj=0"}, " ")

// StopPeer removes kube-proxy with its rules, and CoreDNS. The Service kube-dns stays.
func (c *Cluster) StopPeer() {
	c.Control.Run("kubectl delete -n kube-system pod coredns")
	for _, srv := range c.Nodes {
		srv.Run("systemctl stop kube-proxy; /opt/kubernetes/kube-proxy --cleanup")
	}
}
