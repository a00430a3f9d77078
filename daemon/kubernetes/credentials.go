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

// secretsAccount is the ServiceAccount that may also read Secrets. No kubelet can fetch its token.
const secretsAccount = mirror.ObjectName + "-secrets"

// tokenWait is how long Kubernetes may take to fill in the token of a manifest that was just applied.
const tokenWait = 10 * time.Second

// CredentialsOptions are those of Credentials.
type CredentialsOptions struct {
	Node       string // its name in Kubernetes
	Kubeconfig string // names the API server, and may read nodenet's token
	OfKubelet  bool   // Kubeconfig is the kubelet's
	Admin      string // a kubeconfig that may be an administrator's; empty: there is none
}

// Credentials returns the text of the daemon's kubeconfig for a node. It reads a token of nodenet with the credentials
// of other kubeconfigs, and keeps none of those. Only an administrator's give it the token that reads Secrets.
func Credentials(ctx context.Context, o CredentialsOptions) ([]byte, error) {
	config, client, err := connectWith(o.Kubeconfig)
	if err != nil {
		return nil, err
	}
	defer client.Close()
	token, err := tokenOf(ctx, client, mirror.ObjectName)
	if isWithheld(err) {
		return nil, fmt.Errorf("read nodenet's token with %s: %w: run `nodectl kubernetes manifest | kubectl apply -f -` first",
			o.Kubeconfig, err)
	} else if err != nil {
		return nil, fmt.Errorf("read nodenet's token from %s: %w: check the API server, and %s", client.Server, err, o.Kubeconfig)
	}
	_, err = kubeapi.Get(ctx, client, kubeapi.Nodes, "", o.Node) // a kubelet may read only its own
	if kubeapi.HasCode(err, http.StatusNotFound) || o.OfKubelet && kubeapi.HasCode(err, http.StatusForbidden) {
		return nil, fmt.Errorf("%s is not this node's name in Kubernetes: give the one in `kubectl get nodes` with --node-name", o.Node)
	}
	if o.Admin != "" {
		switch token, err := secretsToken(ctx, o.Admin); {
		case err == nil:
			return config.WithToken(o.Node, secretsAccount, token)
		case !isWithheld(err):
			return nil, fmt.Errorf("read nodenet's token for Secrets with %s: %w: name another file with --kubeconfig", o.Admin, err)
		}
	}
	return config.WithToken(o.Node, mirror.ObjectName, token)
}

func connectWith(kubeconfig string) (*kubeapi.Kubeconfig, *kubeapi.Client, error) {
	config, err := kubeapi.Load(kubeconfig)
	if err != nil {
		return nil, nil, err
	}
	client, err := config.Client()
	if err != nil {
		return nil, nil, fmt.Errorf("read %s: %w", kubeconfig, err)
	}
	return config, client, nil
}

func secretsToken(ctx context.Context, kubeconfig string) (string, error) {
	_, client, err := connectWith(kubeconfig)
	if err != nil {
		return "", err
	}
	defer client.Close()
	return tokenOf(ctx, client, secretsAccount)
}

// isWithheld reports whether a token does not exist, or is not for these credentials.
func isWithheld(err error) bool {
	return kubeapi.HasCode(err, http.StatusNotFound) || kubeapi.HasCode(err, http.StatusForbidden)
}

func tokenOf(ctx context.Context, client *kubeapi.Client, account string) (string, error) {
	for deadline := time.Now().Add(tokenWait); ; {
		secret, err := kubeapi.Get(ctx, client, kubeapi.Secrets, kubeapi.SystemNamespace, account)
		switch {
		case err != nil:
			return "", err
		case len(secret.Data["token"]) > 0:
			return string(secret.Data["token"]), nil
		case time.Now().After(deadline) || !backoff.Sleep(ctx, 200*time.Millisecond):
			return "", fmt.Errorf("the Secret %s/%s has no token: check that kube-controller-manager runs, with "+
				"--service-account-private-key-file", kubeapi.SystemNamespace, account)
		}
	}
}
