// Package main is compiled in place of a reference plugin's own verbs: they call the program
// under test, with a daemon of its own in each network namespace.
package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/containernetworking/cni/pkg/skel"
	"github.com/containernetworking/cni/pkg/types"
)

func cmdAdd(args *skel.CmdArgs) error   { return call("ADD", args) }
func cmdDel(args *skel.CmdArgs) error   { return call("DEL", args) }
func cmdCheck(args *skel.CmdArgs) error { return call("CHECK", args) }
func cmdGC(args *skel.CmdArgs) error    { return call("GC", args) }

// node is the daemon that runs now. Each case has a network namespace or a folder for
// addresses of its own, and gets a new one.
var node struct {
	of, dir string
	alive   io.Closer // it ends when this is closed, at the latest with this process
	run     *exec.Cmd
}

var dataDir = regexp.MustCompile(`"dataDir": *"([^"]*)"`)

const nodefile = "node {\n    name n\n    underlay 192.0.2.1\n}\ncluster c {\n}\nnetwork pods 10.200.0.0/24 {\n    overlay none\n}\n"

const start = `ip link set lo up
ip address replace 192.0.2.1/32 dev lo
nodectl run --config Nodefile --state state --socket socket >log 2>&1 &
cat
kill $!
wait`

// daemon returns the socket of the daemon for a case.
func daemon(conf []byte) (string, error) {
	of, err := os.Readlink("/proc/thread-self/ns/net")
	if err != nil {
		return "", err
	}
	if m := dataDir.FindSubmatch(conf); m != nil {
		of += string(m[1])
	}
	socket := func() string { return filepath.Join(node.dir, "socket") }
	if node.of == of {
		return socket(), nil
	}
	if node.run != nil {
		node.alive.Close()
		_ = node.run.Wait()
	}
	if node.dir, err = os.MkdirTemp(os.Getenv("TMPDIR"), "node"); err != nil {
		return "", err
	}
	if err := os.WriteFile(filepath.Join(node.dir, "Nodefile"), []byte(nodefile), 0o644); err != nil {
		return "", err
	}
	node.run = exec.Command("sh", "-c", start)
	node.run.Dir, node.run.Env = node.dir, environment()
	node.run.Stderr = os.Stderr // who reads the suite's output then waits for the last daemon too
	if node.alive, err = node.run.StdinPipe(); err != nil {
		return "", err
	}
	if err := node.run.Start(); err != nil {
		return "", err
	}
	node.of = of
	for range 300 {
		status := exec.Command("nodectl", "--socket", socket(), "status")
		status.Env = environment()
		if status.Run() == nil {
			return socket(), nil
		}
		time.Sleep(50 * time.Millisecond)
	}
	log, _ := os.ReadFile(filepath.Join(node.dir, "log"))
	return "", fmt.Errorf("the daemon does not start: %s", log)
}

// environment is the process's without that of plugins: the daemon would be one.
func environment() []string {
	return slices.DeleteFunc(os.Environ(), func(s string) bool { return strings.HasPrefix(s, "CNI_") })
}

func call(verb string, args *skel.CmdArgs) error {
	socket, err := daemon(args.StdinData)
	if err != nil {
		return err
	}
	cmd := exec.Command(os.Getenv("PLUGIN"))
	cmd.Env = append(os.Environ(), "CNI_COMMAND="+verb, "CNI_CONTAINERID="+args.ContainerID, "CNI_NETNS="+args.Netns,
		"CNI_IFNAME="+args.IfName, "CNI_ARGS="+args.Args, "CNI_PATH="+args.Path, "NODENET_SOCKET="+socket)
	cmd.Stdin = bytes.NewReader(args.StdinData)
	out, err := cmd.Output()
	if err != nil {
		e := &types.Error{}
		if json.Unmarshal(out, e) != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		return e
	}
	_, err = os.Stdout.Write(out)
	return err
}
