package servers

import (
	"fmt"
	"os/exec"
	"strings"
)

// Try runs a script with bash -e, and returns what it wrote. It is safe for concurrent use.
func (srv *Server) Try(script string) (string, error) {
	out, err := exec.Command("nsenter", "-t", srv.init, "-a", "env", "-i", "HOME=/root", "TERM=dumb",
		"PATH=/usr/local/bin:/usr/sbin:/usr/bin", "bash", "-ec", "cd; "+script).CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%s# %s: %w\n%s", srv.Name, script, err, out)
	}
	return string(out), err
}

// Run is Try for a script that must succeed.
func (srv *Server) Run(script string) string {
	srv.lan.t.Helper()
	out, err := srv.Try(script)
	if err != nil {
		srv.lan.t.Fatal(err)
	}
	return strings.TrimSpace(out)
}

// Until repeats a script until it succeeds.
func (srv *Server) Until(script string) {
	srv.lan.t.Helper()
	srv.lan.s.Eventually(srv.Name+"# "+script, Soon, func() error {
		_, err := srv.Try(script)
		return err
	})
}

// Netns returns the path of the server's network namespace.
func (srv *Server) Netns() string { return "/run/netns/" + srv.id() }

// Path returns where the test finds a file of the running server.
func (srv *Server) Path(file string) string { return "/proc/" + srv.init + "/root" + file }

// TryTools runs a script in the server's network, with the programs and files of this machine, such as dig and nft.
func (srv *Server) TryTools(script string) (string, error) {
	out, err := exec.Command("nsenter", "--net="+srv.Netns(), "sh", "-ec", script).CombinedOutput()
	if err != nil {
		err = fmt.Errorf("in the network of %s: %s: %w\n%s", srv.Name, script, err, out)
	}
	return string(out), err
}

// RunTools is TryTools for a script that must succeed.
func (srv *Server) RunTools(script string) string {
	srv.lan.t.Helper()
	out, err := srv.TryTools(script)
	if err != nil {
		srv.lan.t.Fatal(err)
	}
	return strings.TrimSpace(out)
}
