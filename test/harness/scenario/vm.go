package scenario

import (
	"bufio"
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"nodenet/test/harness/needs"

	"golang.org/x/sys/unix"
)

// MainVM is Main for scenarios that need parts of the kernel that the machine may
// lack, such as VLANs and bonds. They all run in one virtual machine with the kernel of
// a Debian release: trixie, or that which NODENET_KERNEL names. It has this machine's
// programs, and this module's directory, at the same places. A boot takes half a minute,
// and the processor is ten times slower there. So it happens only where NODENET_E2E is
// set and a test is to run. Before that, each of prepare may add files to a directory, which the
// virtual machine has as /inside.
func MainVM(m *testing.M, prepare ...func(dir string) error) {
	run(m, func() (int, error) {
		exe, err := os.Executable()
		if err != nil {
			return 0, err
		}
		if !needs.Complete() {
			fmt.Println("SKIPPED: boots a virtual machine: sudo make test-vm")
			return 0, nil
		}
		if tests, err := selected(exe); err != nil || len(tests) == 0 {
			return 0, err
		}
		return inVM(exe, prepare)
	})
}

// FirstNetns exists in the virtual machine only. It is the network namespace in which the limits of that whole machine
// can be set.
const FirstNetns = "/inside/netns"

// inVMEnv is set in the virtual machine.
const inVMEnv = "NODENET_SCENARIO_VM"

// slowed returns a time limit for the processor that the test runs on: ten times as long in the virtual machine.
func slowed(limit time.Duration) time.Duration {
	if os.Getenv(inVMEnv) != "" {
		return 10 * limit
	}
	return limit
}

// inVM boots the virtual machine, runs this test binary there and passes on what it writes.
func inVM(exe string, prepare []func(dir string) error) (code int, err error) {
	root := moduleRoot()
	fetch := exec.Command(filepath.Join(root, ".ci/kernel"), cmp.Or(os.Getenv("NODENET_KERNEL"), "trixie"))
	fetch.Stderr = os.Stderr
	kernel, err := fetch.Output()
	if err != nil {
		return 0, fmt.Errorf("get a kernel for the virtual machine: %w: run .ci/deps systems", err)
	}
	tmp, err := os.MkdirTemp("", "nodenet-vm-")
	if err != nil {
		return 0, err
	}
	defer os.RemoveAll(tmp)
	inside := filepath.Join(tmp, "inside")
	if err := os.Mkdir(inside, 0o755); err != nil {
		return 0, err
	}
	if err := build(filepath.Join(inside, "nodectl")); err != nil {
		return 0, err
	}
	if out, err := exec.Command("cp", exe, filepath.Join(inside, "tests")).CombinedOutput(); err != nil {
		return 0, fmt.Errorf("%w: %s", err, out)
	}
	for _, add := range prepare {
		if err := add(inside); err != nil {
			return 0, err
		}
	}
	dir, err := os.Getwd()
	if err != nil {
		return 0, err
	}
	// Go's cache of test results would get to know nothing of what happens there.
	args := slices.DeleteFunc(slices.Clone(os.Args[1:]), func(arg string) bool { return strings.HasPrefix(arg, "-test.testlogfile") })
	script := "touch " + FirstNetns + "; mount --bind /proc/self/ns/net " + FirstNetns + "\ncd " + quote(dir) + "\nexport"
	for _, v := range []string{"PATH=" + os.Getenv("PATH"), updateEnv + "=" + os.Getenv(updateEnv), needs.CompleteEnv + "=1",
		inVMEnv + "=1", insideEnv + "=/inside/nodectl"} {
		script += " " + quote(v)
	}
	script += "\nexec"
	for _, word := range append([]string{"/inside/tests"}, args...) {
		script += " " + quote(word)
	}
	if err := os.WriteFile(filepath.Join(inside, "script"), []byte(script+"\n"), 0o644); err != nil {
		return 0, err
	}
	var died error
	boot := []string{strings.TrimSpace(string(kernel)), tmp, root}
	if *update {
		boot = append(boot, "+"+filepath.Join(root, "docs"))
	}
	// Now and then a kernel crashes on the emulated processor while it boots.
	for range 3 {
		cmd := exec.Command(filepath.Join(root, "test/harness/scenario/boot"), boot...)
		cmd.Stderr = os.Stderr
		cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: unix.SIGKILL}
		out, err := cmd.StdoutPipe()
		if err != nil {
			return 0, err
		}
		if err := cmd.Start(); err != nil {
			return 0, err
		}
		booted, code, said := pass(os.Stdout, out)
		if err = cmd.Wait(); code >= 0 {
			return code, nil
		}
		died = fmt.Errorf("the virtual machine ended early (%w):\n%s", errors.Join(err, errors.New("no status")), said)
		if booted {
			break
		}
	}
	return 0, died
}

// pass copies what the machine's console shows between the lines "== VERSION" and "== exit STATUS". It
// returns whether the first came, the status or -1, and everything else.
func pass(to io.Writer, console io.Reader) (booted bool, status int, rest string) {
	status = -1
	inside := false
	lines := bufio.NewScanner(console)
	lines.Buffer(nil, 1<<20)
	for lines.Scan() {
		line := strings.TrimRight(lines.Text(), "\r")
		_, mark, marked := strings.Cut(line, "== ") // firmware leaves its last words in the same line
		code, ended := strings.CutPrefix(mark, "exit ")
		switch {
		case !inside && marked:
			inside, booted = true, true
			fmt.Fprintf(to, "Linux %s\n", mark)
		case inside && marked && ended:
			if n, err := strconv.Atoi(code); err == nil {
				status, inside = n, false
			}
		case inside:
			fmt.Fprintln(to, line)
		default:
			rest += line + "\n"
		}
	}
	return booted, status, rest
}

// quote makes a word of a shell.
func quote(s string) string { return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'" }
