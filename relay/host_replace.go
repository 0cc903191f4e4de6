package relay

import (
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// hostToReplace returns the key of the host that has e's name in its account, if the issuer has
// denied that host. Otherwise it returns the zero key.
func hostToReplace(v store.Reader, e store.Enrolment, now time.Time) (key wire.PublicKey, err error) {
	if e.Account == "" {
		return key, nil
	}
	old, err := v.LiveInAccount(e.Account, e.Name)
	if err != nil {
		return key, ignoreNotFound(err)
	}
	if denied, err := issuerDenied(v, old, now); err != nil || !denied {
		return key, err
	}
	// A host cannot replace itself, because the revocation covers all its keys.
	if keys, err := HostKeys(v, old.Key); err != nil || slices.Contains(keys, e.Key) {
		return key, err
	}
	return old.Key, nil
}

// replaceDeniedHost revokes the host that e replaces, if there is one. was is the current
// enrolment of e's key. The old host's mail stays in its queue until it expires.
func (tx *txn) replaceDeniedHost(was, e store.Enrolment) error {
	if was.Account == e.Account && was.Name == e.Name {
		return nil
	}
	now := tx.r.now()
	old, err := hostToReplace(tx, e, now)
	if err != nil || old.IsZero() {
		return err
	}
	entry := newActionEntry("revoke", SourceIssuer, "denied by the accounts issuer, and replaced by "+e.Key.Fingerprint(), now)
	entry.Change = map[string]hostEntry{"replaced_by": {e.Key, e.Key.Fingerprint(), e.Name}}
	if _, _, err := tx.revokeHost(old, &entry); err != nil {
		return err
	}
	return tx.logAction(entry)
}
