package floating

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"time"

	"nodenet/config"
)

// askWait is how long the entry may take for both answers, on a node that is on time.
const askWait = 2 * time.Second

// Ask returns an error unless this host's web entry answers on both ports. It asks as a client does, on a new
// connection: a socket that systemd holds accepts connections for a process that is dead or hangs.
// slack lengthens the timeout, so that a node that is short of CPU keeps its address.
func Ask(ctx context.Context, ports config.IngressPorts, slack time.Duration) error {
	wait := askWait + slack.Round(100*time.Millisecond)
	ctx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	if err := ask(ctx, "http", ports.HTTP, wait); err != nil {
		return fmt.Errorf("port %d: %w", ports.HTTP, err)
	}
	if err := ask(ctx, "https", ports.HTTPS, wait); err != nil {
		return fmt.Errorf("port %d: %w", ports.HTTPS, err)
	}
	return nil
}

// Nothing secret is sent, and the peer is this host: any certificate will do.
var anyCertificate = &tls.Config{InsecureSkipVerify: true, CurvePreferences: []tls.CurveID{tls.X25519, tls.CurveP256}}

// ask sends OPTIONS *, which concerns the server itself and reaches no backend (RFC 9110 section 9.3.7).
func ask(ctx context.Context, scheme string, port uint16, wait time.Duration) error {
	transport := &http.Transport{DisableKeepAlives: true, TLSHandshakeTimeout: wait, TLSClientConfig: anyCertificate}
	r := &http.Request{Method: http.MethodOptions, Header: http.Header{},
		URL: &url.URL{Scheme: scheme, Host: fmt.Sprintf("127.0.0.1:%d", port), Opaque: "*"}}
	answer, err := transport.RoundTrip(r.WithContext(ctx))
	if errors.Is(err, context.DeadlineExceeded) {
		return fmt.Errorf("no response within %s", wait)
	} else if err != nil {
		return err
	}
	_ = answer.Body.Close()
	if answer.Header.Get("Server") != "nodenet" {
		return errors.New("another program answers")
	}
	return nil
}
