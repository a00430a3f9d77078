package kubernetes

import (
	"context"
	"fmt"
	"net/http"
	"time"

	"nodenet/daemon/kubernetes/kubeapi"
	"nodenet/daemon/kubernetes/mirror"
	"nodenet/internal/base/backoff"
)

// tokenWait is how long Kubernetes may take to fill in the token of a manifest that was just applied.
const tokenWait = 10 * time.Second

// Credentials returns the text of the daemon's kubeconfig for a node. It reads nodenet's token with the credentials of
// another kubeconfig, and keeps none of those. ofKubelet says that they are the kubelet's.
func Credentials(ctx context.Context, kubeconfig, node string, ofKubelet bool) ([]byte, error) {
	config, err := kubeapi.Load(kubeconfig)
	if err != nil {
		return nil, err
	}
	client, err := config.Client()
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", kubeconfig, err)
	}
	defer client.Close()
	for deadline := time.Now().Add(tokenWait); ; {
		secret, err := kubeapi.Get(ctx, client, kubeapi.Secrets, kubeapi.SystemNamespace, mirror.ObjectName)
		switch {
		case kubeapi.HasCode(err, http.StatusNotFound), kubeapi.HasCode(err, http.StatusForbidden):
			return nil, fmt.Errorf("read nodenet's token with %s: %w: run `nodectl kubernetes manifest | kubectl apply -f -` first",
				kubeconfig, err)
		case err != nil:
			return nil, fmt.Errorf("read nodenet's token from %s: %w: check the API server, and %s", client.Server, err, kubeconfig)
		case len(secret.Data["token"]) > 0:
			_, err := kubeapi.Get(ctx, client, kubeapi.Nodes, "", node) // a kubelet may read only its own
			if kubeapi.HasCode(err, http.StatusNotFound) || ofKubelet && kubeapi.HasCode(err, http.StatusForbidden) {
				return nil, fmt.Errorf("%s is not this node's name in Kubernetes: give the one in `kubectl get nodes` with --node-name", node)
			}
			return config.WithToken(node, string(secret.Data["token"]))
		case time.Now().After(deadline) || !backoff.Sleep(ctx, 200*time.Millisecond):
			return nil, fmt.Errorf("the Secret %s/%s has no token: check that kube-controller-manager runs, with "+
				"--service-account-private-key-file", kubeapi.SystemNamespace, mirror.ObjectName)
		}
	}
}
