package kubeapi

import (
	"fmt"
	"os"
	"strings"

	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"
)

// Kubeconfig is the current context of a kubeconfig file.
type Kubeconfig struct {
	// Node is the name that Kubernetes has for this node; empty: the file does not have it.
	Node   string
	User   string // its name in the file
	config *rest.Config
}

// nodeContext begins the name of a context that ends in the node's name.
const nodeContext = "node:"

// Load reads a kubeconfig.
func Load(path string) (*Kubeconfig, error) {
	file, err := (&clientcmd.ClientConfigLoadingRules{ExplicitPath: path}).Load()
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", path, err)
	}
	return newKubeconfig(path, file)
}

// Parse reads the text of a kubeconfig that names no other files.
func Parse(text []byte) (*Kubeconfig, error) {
	file, err := clientcmd.Load(text)
	if err != nil {
		return nil, fmt.Errorf("read the kubeconfig: %w", err)
	}
	return newKubeconfig("the kubeconfig", file)
}

func newKubeconfig(path string, file *clientcmdapi.Config) (*Kubeconfig, error) {
	config, err := clientcmd.NewNonInteractiveClientConfig(*file, "", &clientcmd.ConfigOverrides{}, nil).ClientConfig()
	if clientcmd.IsEmptyConfig(err) {
		return nil, fmt.Errorf("read %s: it names no API server", path)
	} else if err != nil {
		return nil, fmt.Errorf("read %s: %w", path, err)
	}
	k := &Kubeconfig{config: config}
	if context := file.Contexts[file.CurrentContext]; context != nil {
		k.User = context.AuthInfo
	}
	if node, ok := strings.CutPrefix(file.CurrentContext, nodeContext); ok {
		k.Node = node
	}
	return k, nil
}

// Client returns a client with the file's credentials.
func (k *Kubeconfig) Client() (*Client, error) { return newClient(rest.CopyConfig(k.config)) }

// WithToken returns the text of a kubeconfig for the same server, with the token of a user as its only credential.
func (k *Kubeconfig) WithToken(node, user, token string) ([]byte, error) {
	c := k.config
	cluster := &clientcmdapi.Cluster{Server: c.Host, TLSServerName: c.ServerName, InsecureSkipTLSVerify: c.Insecure,
		CertificateAuthorityData: c.CAData}
	if len(c.CAData) == 0 && c.CAFile != "" { // the daemon may not be allowed to read that file
		var err error
		if cluster.CertificateAuthorityData, err = os.ReadFile(c.CAFile); err != nil {
			return nil, err
		}
	}
	const name = "nodenet"
	return clientcmd.Write(clientcmdapi.Config{
		CurrentContext: nodeContext + node,
		Clusters:       map[string]*clientcmdapi.Cluster{name: cluster},
		AuthInfos:      map[string]*clientcmdapi.AuthInfo{user: {Token: token}},
		Contexts:       map[string]*clientcmdapi.Context{nodeContext + node: {Cluster: name, AuthInfo: user}},
	})
}
