package rotation

import (
	"cmp"
	"fmt"

	"nodenet/gossip/identity"
	"nodenet/internal/base/filestamp"
)

// reportSecretFile reacts to what the secret file holds.
func (k *Keeper) reportSecretFile(what identity.FileState, r identity.Keyring) {
	note := ""
	switch what {
	case identity.FileNew:
		k.log.Warn("the secret file holds a new secret: it is accepted, "+
			"the cluster continues with the one it had until `nodectl secret rotate` is run",
			"file", k.o.SecretFile, "secret", identity.Fingerprint(r.Next))
	case identity.FileStale:
		note = k.writeSecret(r)
	case identity.FileRetired:
		note = fmt.Sprintf("%s holds a secret that was retired; the node continues with the cluster's, %s: "+
			"put that one into what writes the file",
			cmp.Or(k.o.SecretFile, "the secret file"), identity.Fingerprint(r.Primary))
	case identity.FileThird:
		note = fmt.Sprintf("%s holds yet another secret in the middle of a rotation: it is not taken; finish or "+
			"abort the rotation first",
			cmp.Or(k.o.SecretFile, "the secret file"))
	}
	if note != "" {
		k.log.Error("secret file", "note", note)
	}
	k.fileNote.Store(note)
}

// writeSecret brings the secret file up to date and returns what the operator
// should know when that is not possible.
func (k *Keeper) writeSecret(r identity.Keyring) string {
	if k.o.SecretFile == "" {
		return ""
	}
	if err := identity.WriteSecret(k.o.SecretFile, r.Primary); err != nil {
		return fmt.Sprintf("the secret file is not up to date, the node itself is: %v", err)
	}
	k.fileStamp = filestamp.Of(k.o.SecretFile)
	return ""
}

// readSecretFile looks whether somebody has put another secret into the file.
// k.mu is held.
func (k *Keeper) readSecretFile() {
	stamp := filestamp.Of(k.o.SecretFile)
	if stamp == (filestamp.Stamp{}) || stamp == k.fileStamp {
		return
	}
	k.fileStamp = stamp
	secret, err := identity.ReadSecret(k.o.SecretFile)
	if err != nil {
		k.fileNote.Store(err.Error())
		k.log.Error("secret file changed, but it is not usable", "err", err)
		return
	}
	r, what := k.Held().WithFile(secret)
	if what == identity.FileNew {
		if err := k.install(r); err != nil {
			k.fileStamp = filestamp.Stamp{} // try again
			k.log.Error("secret of the changed file not taken", "err", err)
			return
		}
	}
	k.reportSecretFile(what, r)
}
