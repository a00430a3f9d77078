# Starts the control plane. $ranges are those of the Services.
mkdir -p /etc/kubernetes
cd /etc/kubernetes
first=${ranges%%/*}
openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=kubernetes -keyout key -out crt \
	-addext "subjectAltName=IP:192.168.1.11,IP:${first%.*}.1,DNS:kubernetes.default.svc" 2>/dev/null
unit() {
	printf '[Unit]\nStartLimitIntervalSec=0\n[Service]\nExecStart=/opt/kubernetes/%s\nRestart=always\nRestartSec=1\n' "$*" \
		>"/etc/systemd/system/$1.service"
	systemctl start "$1"
}
admin='--kubeconfig=/root/.kube/config --leader-elect=false --secure-port=0'
unit etcd --data-dir=/var/lib/docker/etcd --unsafe-no-fsync --log-level=error
unit kube-apiserver --etcd-servers=http://127.0.0.1:2379 --service-cluster-ip-range="$ranges" --allow-privileged \
	--tls-cert-file=$PWD/crt --tls-private-key-file=$PWD/key --token-auth-file=/share/tokens \
	--authorization-mode=Node,RBAC --enable-admission-plugins=NodeRestriction \
	--service-account-key-file=$PWD/key --service-account-signing-key-file=$PWD/key \
	--service-account-issuer=https://kubernetes.default.svc \
	--advertise-address=192.168.1.11 --kubelet-preferred-address-types=InternalIP
unit kube-controller-manager $admin --root-ca-file=$PWD/crt --service-account-private-key-file=$PWD/key \
	--kube-api-qps=200 --kube-api-burst=400
unit kube-scheduler $admin
