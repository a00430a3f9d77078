package scenario

import (
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// OwnDisk restarts a node with its state directory on a small file system, and returns that directory.
func (s *Scenario) OwnDisk(node int) (dir string) {
	s.t.Helper()
	n := s.Lab.Node(node)
	if err := s.Lab.Kill(s.t.Context(), n.Name, unix.SIGTERM); err != nil {
		s.t.Fatal(err)
	}
	dir, files := filepath.Join(n.Dir, "state"), s.t.TempDir()
	s.Run(Machine, "cp -a "+dir+"/. "+files)
	if err := unix.Mount("tmpfs", dir, "tmpfs", 0, "size=8m,mode=700"); err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(func() { _ = unix.Unmount(dir, unix.MNT_DETACH) })
	s.Run(Machine, "cp -a "+files+"/. "+dir)
	if err := s.Lab.Start(s.t.Context(), n.Name); err != nil {
		s.t.Fatal(err)
	}
	return dir
}

// FillDisk uses up the space of a directory of OwnDisk.
func (s *Scenario) FillDisk(dir string) (makeRoom func()) {
	s.t.Helper()
	filler := filepath.Join(dir, "filler")
	if os.WriteFile(filler, make([]byte, 9<<20), 0o600) == nil {
		s.t.Fatalf("%s is not full", dir)
	}
	return func() { s.Run(Machine, "rm "+filler) }
}

// OutgrowDisk makes every save fail on a node with a full disk. Its state file has free pages, so another node writes
// more records than fit there.
func (s *Scenario) OutgrowDisk(writer, full string) {
	s.t.Helper()
	s.Shell(writer, "seq -f 'name n%g.example.com 192.0.2.1' 1000 | nodectl apply -f -")
	s.Until(full, "sh -c 'nodectl status || true'", `the last write failed.*no space left`)
}
