package scenario

import (
	"cmp"
	"errors"
	"flag"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"nodenet/internal/lab"
	"nodenet/test/harness/needs"
)

// Main is what TestMain has to call. It builds nodectl once for the test
// binary and runs the tests in namespaces of their own (see the package's
// text). Without root it runs them as they are: Up skips them.
func Main(m *testing.M) { run(m, outer) }

// run runs the tests where they belong, if this is the place, and else has outer
// run this binary there.
func run(m *testing.M, outer func() (int, error)) {
	flag.Parse()
	switch {
	case os.Getenv(insideEnv) != "":
		if err := enterWorld(); err != nil {
			fmt.Fprintln(os.Stderr, "scenario:", err)
			os.Exit(1)
		}
		os.Exit(m.Run())
	case os.Geteuid() != 0 || testing.Short() || flag.Lookup("test.list").Value.String() != "":
		os.Exit(m.Run())
	}
	code, err := outer()
	if err != nil {
		fmt.Fprintln(os.Stderr, "scenario:", err)
		code = max(code, 1)
	}
	os.Exit(code)
}

// insideEnv tells the child who it is, and where nodectl has been built.
const insideEnv = "NODENET_SCENARIO_NODECTL"

func nodectl() string { return os.Getenv(insideEnv) }

// ownDirs are the places under which labs, ip-netns(8), CNI runtimes and WireGuard keep
// what others on the machine must not see.
var ownDirs = []string{netnsDir, netnsEtcDir, lab.DefaultRoot, "/var/lib/cni", "/run/wireguard"}

const (
	netnsDir    = "/run/netns"
	netnsEtcDir = "/etc/netns"
)

// outer builds nodectl and runs this test binary again in new namespaces. The
// build is here because it may need the network.
func outer() (code int, err error) {
	tmp, err := os.MkdirTemp("", "nodenet-test-")
	if err != nil {
		return 0, err
	}
	defer os.RemoveAll(tmp)
	if err := os.Chmod(tmp, 0o755); err != nil {
		return 0, err
	}
	bin := filepath.Join(tmp, "nodectl")
	if err := build(bin); err != nil {
		return 0, err
	}
	if err := copyDaemon(bin); err != nil {
		return 0, err
	}
	for _, dir := range ownDirs {
		release, err := hold(dir)
		if err != nil {
			return 0, err
		}
		defer release()
	}
	exe, err := os.Executable()
	if err != nil {
		return 0, err
	}
	// By default each process with the race detector waits a second at its end.
	env := append(os.Environ(), insideEnv+"="+bin, "GORACE=atexit_sleep_ms=0 "+os.Getenv("GORACE"))
	inWorld := func(out io.Writer, args ...string) (*os.ProcessState, error) {
		runtime.LockOSThread() // Pdeathsig is about the thread, not the process
		defer runtime.UnlockOSThread()
		cmd := exec.Command(exe, slices.Concat(os.Args[1:], args)...)
		cmd.Env = env
		cmd.Stdout = out
		cmd.Stderr = out
		cmd.SysProcAttr = &syscall.SysProcAttr{
			Cloneflags: unix.CLONE_NEWNS | unix.CLONE_NEWPID | unix.CLONE_NEWNET,
			Pdeathsig:  unix.SIGKILL,
			Setsid:     true, // Linux shares the CPU among sessions first, and compilers run in ours
		}
		err := cmd.Run()
		return cmd.ProcessState, err
	}
	if most := overlapLimit(); most > 0 {
		names, err := selected(exe)
		if err != nil {
			return 0, err
		}
		return overlap(names, most, inWorld)
	}
	ended, err := inWorld(os.Stdout)
	if ended != nil && ended.Exited() {
		return ended.ExitCode(), nil
	}
	return 0, err
}

// selected lists the tests that -run and -skip leave.
func selected(exe string) ([]string, error) {
	run, skip := flag.Lookup("test.run").Value.String(), flag.Lookup("test.skip").Value.String()
	top, _, _ := strings.Cut(run, "/")
	out, err := exec.Command(exe, "-test.list", cmp.Or(top, ".")).Output()
	if err != nil {
		return nil, err
	}
	names := lines(string(out))
	if skip == "" || strings.Contains(skip, "/") { // the latter is about subtests
		return names, nil
	}
	not, err := regexp.Compile(skip)
	if err != nil {
		return nil, err
	}
	return slices.DeleteFunc(names, not.MatchString), nil
}

// hold sees to it that a directory is there, and stays: labs and other test
// binaries on the machine remove some when they are empty, and with them what
// is mounted on them elsewhere.
func hold(dir string) (release func(), err error) {
	for range 100 {
		if err := os.MkdirAll(dir, 0o755); err != nil {
			return nil, err
		}
		if dir == netnsDir {
			return func() {}, nil // nobody removes it, and all files in it are taken for namespaces
		}
		f, err := os.CreateTemp(dir, ".test-")
		if errors.Is(err, fs.ErrNotExist) {
			continue // removed in between
		} else if err != nil {
			return nil, err
		}
		f.Close()
		return func() { os.Remove(f.Name()); os.Remove(dir) }, nil
	}
	return nil, fmt.Errorf("%s is being removed again and again", dir)
}

// build puts nodectl at bin: a copy of the binary that NODENET_BUILT names, as in `make test`, where each
// package would link the same one, or else a new one.
func build(bin string) error {
	argv := []string{"go", "build", "-o", bin}
	if needs.Race {
		argv = append(argv, "-race")
	}
	argv = append(argv, "nodenet/cmd/nodectl")
	if built := os.Getenv("NODENET_BUILT"); built != "" {
		argv = []string{"cp", built, bin}
	}
	if out, err := exec.Command(argv[0], argv[1:]...).CombinedOutput(); err != nil {
		return fmt.Errorf("build nodectl: %w\n%s", err, out)
	}
	return nil
}

// enterWorld finishes the namespaces in which the child finds itself.
func enterWorld() error {
	if err := unix.Mount("none", "/", "", unix.MS_REC|unix.MS_PRIVATE, ""); err != nil {
		return fmt.Errorf("detach mounts from the machine's: %w", err)
	}
	if err := unix.Mount("proc", "/proc", "proc", unix.MS_NOSUID|unix.MS_NODEV|unix.MS_NOEXEC, ""); err != nil {
		return fmt.Errorf("show the processes of the new PID namespace: %w", err)
	}
	for _, dir := range ownDirs {
		// What the machine has mounted there comes and goes with the labs of others.
		for unix.Unmount(dir, unix.MNT_DETACH) == nil {
		}
		if err := os.MkdirAll(dir, 0o755); err != nil {
			return err
		}
		if err := unix.Mount("tmpfs", dir, "tmpfs", 0, "mode=755"); err != nil {
			return fmt.Errorf("mount an empty %s: %w", dir, err)
		}
	}
	if out, err := exec.Command("ip", "link", "set", "lo", "up").CombinedOutput(); err != nil {
		return fmt.Errorf("set lo up: %w: %s", err, out)
	}
	// The first `ip netns add` does the same. Done here, it is no difference.
	for _, flags := range []uintptr{unix.MS_BIND | unix.MS_REC, unix.MS_SHARED | unix.MS_REC} {
		source := netnsDir
		if flags&unix.MS_SHARED != 0 {
			source = ""
		}
		if err := unix.Mount(source, netnsDir, "none", flags, ""); err != nil {
			return fmt.Errorf("share the mounts of %s: %w", netnsDir, err)
		}
	}
	return nil
}

func needPrivileges(t *testing.T) {
	t.Helper()
	needs.Root(t, "makes network namespaces")
	if nodectl() == "" {
		t.Fatal("scenario.Main has not run: the package needs func TestMain(m *testing.M) { scenario.Main(m) }")
	}
	noteSources()
}

// noteSources looks at every source file of the module. go test notes the
// files that a test looks at and does not repeat an old result when one has
// changed; of the build in the parent it knows nothing.
var noteSources = sync.OnceFunc(func() {
	root := moduleRoot()
	filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return nil
		case d.IsDir() && strings.HasPrefix(d.Name(), ".") && path != root:
			return filepath.SkipDir
		case strings.HasSuffix(path, ".go") && !strings.HasSuffix(path, "_test.go"):
			os.Stat(path)
		}
		return nil
	})
})

// moduleRoot is the nearest directory upwards that has a go.mod: go test runs
// the tests of a package in its directory.
func moduleRoot() string {
	dir, err := os.Getwd()
	if err != nil {
		return "."
	}
	for d := dir; ; d = filepath.Dir(d) {
		if _, err := os.Stat(filepath.Join(d, "go.mod")); err == nil {
			return d
		}
		if d == filepath.Dir(d) {
			return dir
		}
	}
}
