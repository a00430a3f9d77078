package crash

import (
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"nodenet/api"
	"nodenet/internal/state"
)

// exitWait bounds the wait for a process that has begun to exit.
const exitWait = 2 * time.Second

// netns is a program's network namespace. `nodectl exec` attaches it by the path /proc/PID/ns/net.
type netns struct{ path, id string }

// WatchPrograms waits for the exit of each attached program with service labels, and of no other.
func (cs *Crashes) WatchPrograms() {
	cs.watching.Lock()
	defer cs.watching.Unlock()
	want := map[netns]*state.Endpoint{}
	for _, e := range state.FindOwn[state.Endpoint](cs.Store.Snapshot(), state.WithOwnLabels) {
		if e.Kind == state.EndpointAttach && !e.Secondary && ServiceOf(e.Labels) != "" {
			want[netns{e.Netns, e.NetnsID}] = e
		}
	}
	cs.unwatchExcept(want) // first, so that an exit is noted before the restart
	for ns, e := range want {
		if cs.programs[ns] == nil {
			cs.programs[ns] = cs.watch(e)
		}
	}
}

// unwatchExcept ends watches. The caller holds cs.watching.
func (cs *Crashes) unwatchExcept(keep map[netns]*state.Endpoint) {
	for ns, stop := range cs.programs {
		if keep[ns] == nil {
			stop()
			delete(cs.programs, ns)
		}
	}
}

// watch notes the exit of an endpoint's process, if that happens before stop.
func (cs *Crashes) watch(e *state.Endpoint) (stop func()) {
	var pid int
	if _, err := fmt.Sscanf(e.Netns, "/proc/%d/ns/net", &pid); err != nil {
		return func() {}
	}
	fd, err := unix.PidfdOpen(pid, unix.PIDFD_NONBLOCK)
	if err != nil {
		cs.Log.Debug("process not watched", "endpoint", e.ID, "err", err)
		return func() {}
	}
	f := os.NewFile(uintptr(fd), "pidfd")
	raw, err := f.SyscallConn()
	if err != nil || api.NetnsID(e.Netns) != e.NetnsID { // the PID is another process's by now
		f.Close()
		return func() {}
	}
	w := Workload{Kind: e.Kind, Name: e.FullName(), Service: ServiceOf(e.Labels), Ephemeral: true}
	cs.Started(w, time.Unix(e.Created, 0))
	noteExit := func(uintptr) bool {
		status, ok := exitStatus(fd, pid)
		if ok && status.Signaled() {
			cs.Exited(w, 128+int(status.Signal()))
		} else if ok {
			cs.Exited(w, status.ExitStatus())
		}
		return ok
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		defer f.Close()
		if raw.Read(noteExit) == nil || api.NetnsID(e.Netns) == e.NetnsID {
			return
		}
		// An exiting process leaves its namespace first, so its endpoint can go before there is an exit status.
		for err := error(unix.EINTR); errors.Is(err, unix.EINTR); {
			_, err = unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, int(exitWait.Milliseconds()))
		}
		noteExit(0)
	}()
	return func() {
		_ = f.SetReadDeadline(time.Now()) // fails after the exit
		<-done
	}
}

// exitStatus returns how a process ended that is not our child. /proc has that until the parent reaps the process,
// and the pidfd afterwards, from Linux 6.15.
func exitStatus(pidfd, pid int) (_ unix.WaitStatus, known bool) {
	stat, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	info := unix.PidfdInfo{Mask: unix.PIDFD_INFO_EXIT}
	if unix.IoctlPidfdInfo(pidfd, &info) == nil && info.Mask&unix.PIDFD_INFO_EXIT != 0 {
		return unix.WaitStatus(info.Exit_code), true
	}
	const exitCode = 52 - 3 // proc_pid_stat(5), counted from the state
	fields := strings.Fields(string(stat[strings.LastIndexByte(string(stat), ')')+1:]))
	if len(fields) <= exitCode || fields[0] != "Z" && fields[0] != "X" {
		return 0, false
	}
	status, err := strconv.Atoi(fields[exitCode])
	return unix.WaitStatus(status), err == nil
}
