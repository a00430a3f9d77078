package statedir

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"nodenet/gossip/identity"
	"nodenet/internal/base/atomicfile"
)

// This file has what becomes of the files of a former cluster: secrets are deleted, and the others renamed.

// The files of a membership. Copies come first, so that an interruption leaves none without its original.
var (
	secretFiles  = []string{filesCopy, secretFile, keyringFile, tokensFile} // each admits its reader to the cluster
	clusterFiles = []string{copyFile, incidentsFile, clusterFile, tablesFile, EventsFile, LoginsFile}
)

// leftSuffix and a time end the name of a former cluster's file.
const leftSuffix = ".left-"

// PutAway deletes the secrets of clusters that the node has left, including those that earlier releases only renamed.
// With the mark of Left, it also renames the last cluster's other files; the daemon must have ended, since it writes
// them. ownSecret is the Nodefile's `secret FILE`, which stays; empty: there is none.
func PutAway(dir, ownSecret string) error {
	left := Left(dir) != nil
	err := eraseSecrets(dir, ownSecret, left)
	if !left {
		return err
	}
	// Without a daemon, the query log and the observed machines would never expire.
	return errors.Join(err, putAway(dir, clusterFiles), os.RemoveAll(filepath.Join(dir, DNSStatsDir)),
		os.RemoveAll(filepath.Join(dir, SeenFile)))
}

func putAway(dir string, files []string) error {
	suffix := leftSuffix + strconv.FormatInt(time.Now().Unix(), 10)
	for _, f := range files {
		if err := rename(dir, f, f+suffix); err != nil {
			return fmt.Errorf("put away %s: %w", f, err)
		}
	}
	return nil
}

// eraseSecrets deletes the secretFiles of former clusters. Unless the node has left, the present ones stay.
func eraseSecrets(dir, ownSecret string, left bool) error {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	for _, file := range secretFiles {
		for _, e := range entries {
			name := e.Name()
			when, renamed := numberAfter(name, file+leftSuffix)
			former := left && isVersionOf(name, file) || renamed && !gaveWay(dir, when)
			if former && !isOwnSecret(dir, name, ownSecret) {
				err = errors.Join(err, erase(dir, name))
			}
		}
	}
	return err
}

// isVersionOf reports whether a name is that of a file, or one that nodenet gives to its content: that of a former
// cluster, a damaged one, or an interrupted atomicfile.Write. The operator's own backups have other names.
func isVersionOf(name, file string) bool {
	for _, prefix := range []string{file + leftSuffix, file + damagedSuffix, "." + file + "."} {
		if _, ok := numberAfter(name, prefix); ok {
			return true
		}
	}
	return name == file
}

func numberAfter(name, prefix string) (number string, ok bool) {
	number, ok = strings.CutPrefix(name, prefix)
	_, err := strconv.ParseUint(number, 10, 64)
	return number, ok && err == nil
}

// gaveWay reports whether the cluster that was put away at a time had no other node: see GiveWay. If the operator has
// supplied its secret, this may be the only copy.
func gaveWay(dir, when string) bool {
	var c identity.Cluster
	b, err := os.ReadFile(filepath.Join(dir, clusterFile+leftSuffix+when))
	return err == nil && json.Unmarshal(b, &c) == nil && c.Provisional && len(c.Peers) == 0
}

// isOwnSecret reports whether a file is the operator's, also by a link or under the name that an earlier release gave it.
func isOwnSecret(dir, name, ownSecret string) bool {
	if ownSecret == "" {
		return false
	}
	if sameFile(filepath.Join(dir, name), ownSecret) {
		return true
	}
	return sameFile(dir, filepath.Dir(ownSecret)) && strings.HasPrefix(name, filepath.Base(ownSecret)+leftSuffix)
}

func sameFile(a, b string) bool {
	x, errA := os.Stat(a)
	y, errB := os.Stat(b)
	return errA == nil && errB == nil && os.SameFile(x, y)
}

// erase deletes a file durably, if it exists. Of a symbolic link it deletes only the link.
func erase(dir, name string) error {
	err := os.Remove(filepath.Join(dir, name))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("delete a secret of a former cluster: %w", err)
	}
	return atomicfile.SyncDir(dir)
}
