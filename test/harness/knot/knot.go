// Package knot is a name server for tests that takes signed updates and transfers its zone: Knot DNS on a port of 127.0.0.1.
package knot

import (
	"crypto/rand"
	"encoding/base64"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/miekg/dns"

	"nodenet/test/harness/needs"
)

// Server is the primary of example.com. It runs until the test ends.
type Server struct {
	Addr    string // host:port
	Secret  string // of the key "acme", which may update TXT records and transfer the zone
	KeyFile string // has that key
	Stop    func() // ends it early
}

const conf = `server:
  rundir: %[1]s
  listen: %[2]s
  udp-workers: 1
  tcp-workers: 1
  background-workers: 1
database:
  storage: %[1]s
key:
  - id: acme
    algorithm: hmac-sha256
    secret: %[3]s
acl:
  - id: acme
    key: acme
    action: update
    update-type: TXT
  - id: transfer
    key: acme
    action: transfer
%[4]s
zone:
  - domain: example.com
    file: %[1]s/zone
    acl: [acme, transfer]
    zonefile-sync: -1
    journal-content: none
`

const notify = `remote:
  - id: secondary
    address: %s
    key: acme
template:
  - id: default
    notify: secondary
`

const zone = `$ORIGIN example.com.
$TTL 60
@ SOA ns admin 1 60 60 60 60
@ NS ns
ns A 127.0.0.1
`

// Start starts a server whose zone has further records, in the syntax of a zone file.
func Start(t *testing.T, records ...string) *Server {
	t.Helper()
	return start(t, "", records)
}

// StartNotifying is Start for a server that sends a signed NOTIFY to host:port after each change.
func StartNotifying(t *testing.T, secondary string, records ...string) *Server {
	t.Helper()
	return start(t, fmt.Sprintf(notify, strings.Replace(secondary, ":", "@", 1)), records)
}

func start(t *testing.T, settings string, records []string) *Server {
	t.Helper()
	program := needs.Program(t, "knotd")
	dir, err := os.MkdirTemp("", "knot") // the path of its control socket must be short
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	s := &Server{Secret: base64.StdEncoding.EncodeToString([]byte(rand.Text())), KeyFile: filepath.Join(dir, "key")}
	s.Addr = fmt.Sprint("127.0.0.1:", needs.Port(t))
	for name, text := range map[string]string{
		"conf": fmt.Sprintf(conf, dir, strings.Replace(s.Addr, ":", "@", 1), s.Secret, settings),
		"zone": zone + strings.Join(records, "\n") + "\n",
		"key":  "hmac-sha256:acme:" + s.Secret + "\n",
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if !s.run(t, exec.Command(program, "-c", filepath.Join(dir, "conf"))) {
		t.Fatal("knotd does not start")
	}
	return s
}

// run reports whether the server has begun to answer for its zone.
func (s *Server) run(t *testing.T, cmd *exec.Cmd) bool {
	cmd.Stdout, cmd.Stderr = t.Output(), t.Output()
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		_ = cmd.Wait()
	}()
	s.Stop = func() {
		_ = cmd.Process.Kill()
		<-ended
	}
	t.Cleanup(s.Stop)
	for giveUp := time.After(time.Minute); ; {
		if answer, err := s.ask("example.com", dns.TypeSOA); err == nil && len(answer.Answer) > 0 {
			return true
		}
		select {
		case <-ended:
			return false
		case <-giveUp:
			t.Fatal("knotd does not answer")
		case <-time.After(20 * time.Millisecond):
		}
	}
}

func (s *Server) ask(name string, kind uint16) (*dns.Msg, error) {
	client := dns.Client{Net: "tcp", Timeout: time.Minute}
	answer, _, err := client.Exchange(new(dns.Msg).SetQuestion(dns.Fqdn(name), kind), s.Addr)
	return answer, err
}

// TXT returns the values of a name.
func (s *Server) TXT(t *testing.T, name string) (values []string) {
	t.Helper()
	answer, err := s.ask(name, dns.TypeTXT)
	if err != nil {
		t.Fatal(err)
	}
	for _, rr := range answer.Answer {
		if txt, ok := rr.(*dns.TXT); ok {
			values = append(values, txt.Txt...)
		}
	}
	return values
}
