package leasefile

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"nodenet/config/usertext"
)

const sqliteMagic = "SQLite format 3\x00"

// database reads gravity.db. A file on disk is read in place, so that SQLite applies its locks and its journal.
func (r *reader) database(f *file, content io.Reader) error {
	path := f.path
	if !isRegular(path) {
		dir, err := os.MkdirTemp("", "nodectl-import")
		if err != nil {
			return err
		}
		defer os.RemoveAll(dir)
		path = filepath.Join(dir, "gravity.db")
		data, err := usertext.Leases.Raw(content)
		if err = cmp.Or(err, os.WriteFile(path, data, 0o600)); err != nil {
			return fmt.Errorf("%s: %w", f.name, err)
		}
	}
	g, err := queryGravity(path)
	if err != nil {
		return fmt.Errorf("%s: %w", f.name, err)
	}
	r.gravity(f.name, g)
	return nil
}

// sqliteShell returns the command of SQLite's shell, which Pi-hole has built in. SQLite as a library would add
// megabytes to every node for a command that runs once.
func sqliteShell() ([]string, error) {
	for _, command := range [][]string{{"sqlite3"}, {"pihole-FTL", "sqlite3"}} {
		if _, err := exec.LookPath(command[0]); err == nil {
			return command, nil
		}
	}
	return nil, errors.New("reading Pi-hole's lists needs the program sqlite3: install it, " +
		"as with `apt install sqlite3` or `dnf install sqlite`")
}

func queryGravity(path string) (gravity, error) {
	shell, err := sqliteShell()
	if err != nil {
		return nil, err
	}
	if path, err = filepath.Abs(path); err != nil { // so that it is neither an option nor a URI
		return nil, err
	}
	// Without trusted_schema, a view in the file cannot call functions with side effects.
	g, query := gravity{}, "PRAGMA trusted_schema=OFF; BEGIN;"
	for _, table := range gravityTables {
		g[table] = nil
		query += fmt.Sprintf(`SELECT '%s' AS "table", * FROM "%[1]s";`, table)
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, shell[0], append(shell[1:], "-batch", "-init", os.DevNull, "-readonly", "-json",
		"-cmd", ".timeout 10000", path, query)...)
	var stderr strings.Builder
	cmd.Stderr = &stderr
	stdout, err := cmd.StdoutPipe()
	if err = cmp.Or(err, cmd.Start()); err != nil {
		return nil, err
	}
	out, err := usertext.Leases.Raw(stdout)
	if err != nil {
		cancel()
	}
	err = cmp.Or(err, cmd.Wait())
	for dec := json.NewDecoder(bytes.NewReader(out)); err == nil && dec.More(); {
		var rows []gravityRow
		if err = dec.Decode(&rows); len(rows) > 0 {
			g[rows[0].Table] = rows
		}
	}
	if err != nil {
		return nil, fmt.Errorf("%s cannot read it as Pi-hole's gravity.db (%s): copy it again, or use a Teleporter archive",
			shell[0], cmp.Or(strings.TrimSpace(stderr.String()), err.Error()))
	}
	return g, nil
}
