# Installs nodenet. On the first $nodes servers, it starts a kubelet before that.
index=$(hostname | tr -dc 0-9)
kubeconfig() { # FILE USER
	mkdir -p "${1%/*}"
	cat >"$1" <<-END
		apiVersion: v1
		kind: Config
		current-context: test
		clusters: [{name: test, cluster: {server: "https://192.168.1.11:6443", certificate-authority: /share/ca.crt}}]
		users: [{name: test, user: {token: "$(grep ",$2," /share/tokens | head -n 1 | cut -d , -f 1)"}}]
		contexts: [{name: test, context: {cluster: test, user: test}}]
	END
}
mkdir -p /bb/www/cgi-bin
printf '#!/bin/sh\necho; echo $(hostname) $REMOTE_ADDR $REQUEST_URI\n' >/bb/www/cgi-bin/index.cgi
chmod +x /bb/www/cgi-bin/index.cgi
if [ "$index" -le "$nodes" ]; then
	kubeconfig /root/.kube/config admin
	kubeconfig /etc/kubernetes/kubelet.conf "system:node:$(hostname)"
	mkdir -p /etc/containerd/certs.d/_default /etc/systemd/system/containerd.service.d
	echo 'server = "http://127.0.0.1:1"' >/etc/containerd/certs.d/_default/hosts.toml # a missing image fails at once
	cp /etc/systemd/system/{docker,containerd}.service.d/nested.conf
	cat >/etc/containerd/config.toml <<-END
		version = 2
		root = "/var/lib/docker/kubernetes" # the only directory that is no overlay
		[plugins."io.containerd.grpc.v1.cri"]
		sandbox_image = "docker.io/library/busybox:1.37"
		restrict_oom_score_adj = true
		disable_apparmor = true
		cni.bin_dir = "/opt/cni/bin"
		[plugins."io.containerd.grpc.v1.cri".registry]
		config_path = "/etc/containerd/certs.d"
	END
	cat >/etc/kubernetes/kubelet.yaml <<-END
		apiVersion: kubelet.config.k8s.io/v1beta1
		kind: KubeletConfiguration
		clusterDNS: [$dns]
		clusterDomain: cluster.local
		authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}
		authorization: {mode: AlwaysAllow}
		cgroupsPerQOS: false
		enforceNodeAllocatable: []
		localStorageCapacityIsolation: false
		failSwapOn: false
		oomScoreAdj: 0
		imageGCHighThresholdPercent: 100
		evictionHard: {memory.available: 1Mi}
	END
	# The kubelet insists on writing these settings, which are those of the whole machine. It gets plain files.
	for setting in vm/{overcommit_memory,panic_on_oom} kernel/{panic,panic_on_oops,keys/root_max{keys,bytes}}; do
		echo 0 >"/run/${setting##*/}"
		mount --bind "/run/${setting##*/}" "/proc/sys/$setting"
	done
	touch /dev/kmsg
	addrs=$(ip -4 -br addr show eth0 | grep -o '[0-9.]*/' | tr -d /)
	! $dual || addrs=$addrs,fd00:1::1$index
	systemctl daemon-reload
	systemctl restart containerd
	image /bb '"Cmd":["sleep","1000d"]' docker.io/library/busybox:1.37
	systemd-run -q --unit kubelet -p Restart=always /opt/kubernetes/kubelet --kubeconfig=/etc/kubernetes/kubelet.conf \
		--config=/etc/kubernetes/kubelet.yaml --node-ip="$addrs" --root-dir=/var/lib/docker/kubelet
fi
if $dual || $separate; then
	pods6=fd00:244::/112 ports=30000-32767
	$dual || pods6= own6=
	! $separate || ports=20000-22767
	mkdir -p /etc/nodenet
	cat >/etc/nodenet/Nodefile <<-END
		network pods 10.244.0.0/16 $pods6 {
			masquerade
		}
		services $own $own6 {
			nodeports $ports
		}
	END
fi
dpkg --force-unsafe-io -i /share/nodenet.deb
