package kubernetes

import (
	"testing"

	"nodenet/test/harness/kube"
	"nodenet/test/harness/scenario"
	"nodenet/test/harness/servers"
)

// The API server cannot reach a kubelet behind NAT, so the pod there reports by its readiness.
func TestSystemBehindNAT(t *testing.T) {
	s := scenario.New(t)
	c := kube.Boot(s, servers.Package(t), kube.Options{Nodes: 2, DockerHosts: 1, NAT: true})
	box := c.DockerHosts[0]
	box.Run("nodectl runtime setup --restart; docker run -d --name db --network pods bb httpd -f -h /bin")
	c.SetUp("")
	c.Apply(`{apiVersion: v1, kind: Pod, metadata: {name: home, labels: {app: home}}, spec: {nodeName: server2,
		containers: [{name: c, image: "busybox:1.37", command: [httpd, -f, -h, /www], readinessProbe: {timeoutSeconds: 5, periodSeconds: 1,
		exec: {command: [sh, -ec, "wget -qO /dev/null db/busybox; nc kubernetes 443 </dev/null"]}}}]}}`,
		`{apiVersion: v1, kind: Pod, metadata: {name: host, labels: {app: host}}, spec: {nodeName: server2, hostNetwork: true,
		containers: [{name: c, image: "busybox:1.37", command: [httpd, -f, -p, "8080", -h, /www]}]}}`)
	c.Control.Run("kubectl expose pod home --port 80; kubectl expose pod host --port 80 --target-port 8080")
	container := box.Run("docker inspect -f '{{.NetworkSettings.Networks.pods.IPAddress}}' db")
	box.Until("docker exec db " + fetch + "home | grep 'home .*" + container + "'")
	box.Until("docker exec db " + fetch + "host | grep server2")
	s.Want(box.Run("nodectl encryption status"), `\bon\b`)
}
