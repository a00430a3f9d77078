// Package kubeapi is the part of the Kubernetes API that nodenet uses: a client, objects with the fields that matter,
// and caches that client-go's reflector keeps up to date. The typed clientset would double the size of the program.
package kubeapi

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"time"

	utilnet "k8s.io/apimachinery/pkg/util/net"
	"k8s.io/client-go/rest"
)

// Client sends requests to one API server. It is safe for concurrent use.
type Client struct {
	Server string // URL
	http   *http.Client
}

func newClient(config *rest.Config) (*Client, error) {
	config.UserAgent = "nodenet"
	server, _, err := rest.DefaultServerUrlFor(config)
	if err != nil {
		return nil, err
	}
	client, err := rest.HTTPClientFor(config)
	if err != nil {
		return nil, err
	}
	return &Client{Server: strings.TrimSuffix(server.String(), "/"), http: client}, nil
}

// Close closes the idle connections.
func (c *Client) Close() { utilnet.CloseIdleConnectionsFor(c.http.Transport) }

// StatusError is a response of the API server that is no success.
type StatusError struct {
	Code    int // of HTTP
	Message string
}

func (e *StatusError) Error() string { return e.Message }

// HasCode reports whether an error is a response with an HTTP status.
func HasCode(err error, code int) bool {
	status, ok := errors.AsType[*StatusError](err)
	return ok && status.Code == code
}

// requestTime bounds each request but a watch.
const requestTime = 30 * time.Second

// do returns the body of a successful response.
func (c *Client) do(ctx context.Context, method, path string, body []byte) (io.ReadCloser, error) {
	req, err := http.NewRequestWithContext(ctx, method, c.Server+path, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	req.Header.Set("Accept", "application/json")
	req.Header.Set("Content-Type", "application/json")
	if method == http.MethodPatch {
		req.Header.Set("Content-Type", "application/merge-patch+json")
	}
	resp, err := c.http.Do(req)
	if failed, ok := errors.AsType[*url.Error](err); ok {
		return nil, failed.Err // without the URL, whose query changes
	} else if err != nil {
		return nil, err
	}
	if resp.StatusCode/100 == 2 {
		return resp.Body, nil
	}
	defer resp.Body.Close()
	status := struct{ Message string }{resp.Status}
	_ = json.NewDecoder(io.LimitReader(resp.Body, 4096)).Decode(&status) // a proxy's response is no JSON
	return nil, &StatusError{Code: resp.StatusCode, Message: status.Message}
}

func get[T any](ctx context.Context, c *Client, path string) (*T, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTime)
	defer cancel()
	body, err := c.do(ctx, http.MethodGet, path, nil)
	if err != nil {
		return nil, err
	}
	defer body.Close()
	out := new(T)
	if err := json.NewDecoder(body).Decode(out); err != nil {
		return nil, fmt.Errorf("read the response: %w", err)
	}
	return out, nil
}

func send[T any](ctx context.Context, c *Client, method, path string, value T) error {
	ctx, cancel := context.WithTimeout(ctx, requestTime)
	defer cancel()
	text, err := json.Marshal(value)
	if err != nil {
		return err
	}
	body, err := c.do(ctx, method, path, text)
	if err != nil {
		return err
	}
	return body.Close()
}

// Get reads one object.
func Get[T any](ctx context.Context, c *Client, r Resource[T], namespace, name string) (*T, error) {
	return get[T](ctx, c, r.path(namespace)+"/"+url.PathEscape(name))
}

// ClusterID returns the UID of the namespace kube-system, by which tools commonly tell clusters apart.
func (c *Client) ClusterID(ctx context.Context) (string, error) {
	ns, err := Get(ctx, c, Namespaces, SystemNamespace, SystemNamespace)
	if err != nil {
		return "", err
	}
	if ns.UID == "" {
		return "", errors.New("its response is not that of Kubernetes")
	}
	return ns.UID, nil
}

// MayListSecrets reports whether the client's credentials may list the Secrets of all namespaces.
func (c *Client) MayListSecrets(ctx context.Context) (bool, error) {
	const question = `{"spec": {"resourceAttributes": {"verb": "list", "resource": "secrets"}}}`
	body, err := c.do(ctx, http.MethodPost, "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews", []byte(question))
	if err != nil {
		return false, err
	}
	defer body.Close()
	var review struct{ Status struct{ Allowed bool } }
	if err := json.NewDecoder(body).Decode(&review); err != nil {
		return false, fmt.Errorf("read the response: %w", err)
	}
	return review.Status.Allowed, nil
}

// SetStatus replaces the addresses of a Service or an Ingress. It fails with 409 if the object has changed since.
func SetStatus[T any](ctx context.Context, c *Client, r Resource[T], of *Meta, status Status) error {
	type version struct {
		ResourceVersion string `json:"resourceVersion"`
	}
	patch := struct {
		Metadata version `json:"metadata"`
		Status   Status  `json:"status"`
	}{version{of.ResourceVersion}, status}
	return send(ctx, c, http.MethodPatch, r.path(of.Namespace)+"/"+of.Name+"/status", patch)
}

// Reference names an object in an Event.
type Reference struct {
	APIVersion string `json:"apiVersion"`
	Kind       string `json:"kind"`
	Namespace  string `json:"namespace"`
	Name       string `json:"name"`
	UID        string `json:"uid"`
}

// Warn creates an Event of the type Warning. node is the one that reports it.
func (c *Client) Warn(ctx context.Context, about Reference, node, reason, message string) error {
	type event struct {
		Metadata       map[string]string `json:"metadata"`
		InvolvedObject Reference         `json:"involvedObject"`
		Source         map[string]string `json:"source"`
		Type           string            `json:"type"`
		Reason         string            `json:"reason"`
		Message        string            `json:"message"`
		FirstTimestamp string            `json:"firstTimestamp"`
		LastTimestamp  string            `json:"lastTimestamp"`
		Count          int               `json:"count"`
	}
	now := time.Now().UTC().Format(time.RFC3339)
	return send(ctx, c, http.MethodPost, "/api/v1/namespaces/"+about.Namespace+"/events", event{
		Metadata: map[string]string{"generateName": "nodenet-"}, InvolvedObject: about,
		Source: map[string]string{"component": "nodenet", "host": node}, Type: "Warning", Reason: reason,
		Message: message, FirstTimestamp: now, LastTimestamp: now, Count: 1,
	})
}
