package admintest

import (
	"cmp"
	"crypto/sha256"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

// HostKey derives a host's key from a label. It has no private key.
func HostKey(label string) wire.PublicKey { return sha256.Sum256([]byte(label)) }

// AddHosts writes enrolments to st in one transaction, bypassing the relay's rules. Key
// defaults to the [HostKey] of Name, AuthorizedBy to "host-key", and EnrolledAt to now.
func AddHosts(t testing.TB, st store.Store, now time.Time, hosts ...store.Enrolment) {
	t.Helper()
	err := st.Update(t.Context(), func(tx store.Tx) error {
		for _, e := range hosts {
			if e.Key.IsZero() {
				e.Key = HostKey(e.Name)
			}
			if e.EnrolledAt.IsZero() {
				e.EnrolledAt = now
			}
			e.AuthorizedBy = cmp.Or(e.AuthorizedBy, "host-key")
			if err := tx.PutEnrolment(e); err != nil {
				return err
			}
		}
		return nil
	})
	testkit.Succeeds(t, "add hosts", err)
}

// AddHosts is the function [AddHosts] with the rig's store and clock.
func (r *Rig) AddHosts(hosts ...store.Enrolment) {
	r.T.Helper()
	AddHosts(r.T, r.Store, r.Now(), hosts...)
}

// Enrol asks the relay to enrol h under name, as a host does.
func (r *Rig) Enrol(h *wiretest.Host, name string) error {
	challenge, err := r.Relay.Challenge(r.T.Context(), name, h.Pub().String())
	if err != nil {
		return err
	}
	sig := h.Key.Sign(wire.EnrolPayload(challenge, name, h.Pub(), ""))
	return r.Relay.Enrol(r.T.Context(), relay.EnrolRequest{Host: name, Key: h.Pub().String(), Sig: sig})
}
