package versions

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// The program is a copy of sh, which ignores the arguments after its script.
func TestOutdatedProcesses(t *testing.T) {
	for method, replace := range map[string]string{
		"dpkg":     "cp /bin/sh $0.dpkg-new; ln $0 $0.dpkg-tmp; mv $0.dpkg-new $0; rm $0.dpkg-tmp",
		"tar":      "rm $0; cp /bin/sh $0",
		"manually": "mv $0 $0.old; cp /bin/sh $0",
	} {
		t.Run(method, func(t *testing.T) {
			program := filepath.Join(t.TempDir(), "nodectl")
			shell := func(script string) {
				if out, err := exec.Command("sh", "-ec", script, program).CombinedOutput(); err != nil {
					t.Fatalf("%s: %v: %s", script, err, out)
				}
			}
			p := &Processes{program: program}
			want := func(patterns ...string) {
				t.Helper()
				problems := p.Status().Problems
				if len(problems) != len(patterns) {
					t.Fatalf("got %+v, want %q", problems, patterns)
				}
				for i, x := range problems {
					if line := x.Text + ": " + x.Fix; !strings.Contains(line, patterns[i]) || strings.Contains(line, "hunter2") {
						t.Errorf("got %q, want %q", line, patterns[i])
					}
				}
			}
			shell("cp /bin/sh $0; cp /bin/sh $0-other")
			ui := start(t, program, "--socket", "x", "ui")
			wireGuard := start(t, program, "wireguard")
			other := start(t, program, "join", "hunter2")
			start(t, program, "node", "upgrade", "local")
			start(t, program+"-other", "ui")
			want()

			shell(replace)
			start(t, program, "ui")
			kill := fmt.Sprintf("run `kill %d`", wireGuard.Process.Pid)
			want(fmt.Sprintf("a command (PID %d)", other.Process.Pid),
				fmt.Sprintf("`nodectl ui` (PID %d) still runs the previous %s", ui.Process.Pid, program), kill)

			stop(ui)
			stop(other)
			want(kill)
		})
	}
}

// start returns when the program runs.
func start(t *testing.T, program string, args ...string) *exec.Cmd {
	t.Helper()
	cmd := exec.Command(program, append([]string{"-c", "echo; read line"}, args...)...)
	out, err := cmd.StdoutPipe()
	if err == nil {
		_, err = cmd.StdinPipe()
	}
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { stop(cmd) })
	if _, err := out.Read(make([]byte, 1)); err != nil {
		t.Fatal(err)
	}
	return cmd
}

func stop(cmd *exec.Cmd) {
	_ = cmd.Process.Signal(os.Kill) // it may have been stopped before
	_ = cmd.Wait()
}
