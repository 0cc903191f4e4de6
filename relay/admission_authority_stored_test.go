package relay_test

import (
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/authority"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

// withAuthority configures a relay that remembers its authority. "" leaves the setting unset.
func withAuthority(name string) func(*setup) {
	return func(s *setup) {
		s.Authority, s.RequireApproval = authority.HostKey{}, name == relay.AuthorityApproval
		s.Remember = &relay.AuthorityState{Configured: relay.StoredAuthority{Name: name}}
	}
}

// syncAuthority syncs while another replica has the stored authority, or none does.
func (r *rig) syncAuthority(inUse bool) {
	r.t.Helper()
	testkit.Succeeds(r.t, "sync the authority", r.Relay.SyncAuthority(r.t.Context(), func(store.Reader, string) (bool, error) { return inUse, nil }))
}

func (r *rig) storedAuthority() (a relay.StoredAuthority) {
	r.View(func(v store.Reader) (err error) { a, err = relay.ReadAuthority(v); return err })
	return a
}

// restartWith restarts the relay as the daemon does.
func (r *rig) restartWith(name string) {
	r.t.Helper()
	withAuthority(name)(&r.Config)
	r.Remember.Stored = r.storedAuthority()
	r.restart()
	r.syncAuthority(false)
}

func (r *rig) unreviewed() string {
	var keys []string
	r.View(func(v store.Reader) error {
		return r.Relay.Unreviewed(v, wire.PublicKey{}, func(j relay.JoinRequest) bool { keys = append(keys, j.Key.String()); return true })
	})
	return strings.Join(keys, " ")
}

func TestOnlyAnExplicitSettingOpensTheRelay(t *testing.T) {
	r := newRig(t)
	r.restartWith("")
	testkit.Equal(t, "authority of a default relay", r.storedAuthority(), relay.StoredAuthority{})
	r.restartWith(relay.AuthorityApproval)
	first := r.storedAuthority()
	for _, name := range []string{relay.AuthorityApproval, ""} {
		r.Clock.Advance(time.Second)
		r.restartWith(name)
		r.wantRefusedJoin(wiretest.NewHost("stranger"), "", wire.ReasonPending)
		testkit.Equal(t, "stored authority", r.storedAuthority(), first)
	}
	for _, name := range []string{relay.AuthorityHostKey, relay.AuthorityHostKey, ""} {
		r.restartWith(name)
		r.Enrol("visitor")
	}
	r.View(func(v store.Reader) error {
		testkit.Equal(t, "log entries", len(testkit.Must(v.Log("authority", 0, 10))), 1)
		alerts := testkit.Must(v.Alerts(10))
		testkit.Equal(t, "alerts", len(alerts), 1)
		testkit.Contains(t, "alert", alerts[0].Text, "from approval to host-key")
		return nil
	})
}

func TestAuthorityIsInferredAndStoredOnAFullDisk(t *testing.T) {
	r := newRig(t, withApproval)
	r.admitted("laptop")
	r.full.Store(true)
	r.restartWith("")
	r.wantRefusedJoin(wiretest.NewHost("stranger"), "", wire.ReasonPending)
	r.restartWith(relay.AuthorityHostKey)
	testkit.Equal(t, "after the change", r.storedAuthority().Name, relay.AuthorityHostKey)

	hosted := newRig(t)
	testkit.Succeeds(t, "save keys", hosted.Store.Update(t.Context(), func(tx store.Tx) error {
		return store.SetStateJSON(tx, "jwks", map[string]string{"issuer": "https://accounts.example"})
	}))
	testkit.Equal(t, "hosted", hosted.storedAuthority().String(), "jwks (issuer https://accounts.example)")
}

func TestRestoreOfAnOpenStoreKeepsTheRelayPrivate(t *testing.T) {
	for _, source := range restoreSources[:3] {
		t.Run(source, func(t *testing.T) {
			r := newRig(t)
			r.restartWith(relay.AuthorityHostKey)
			backup := r.snapshot()
			r.restartWith(relay.AuthorityApproval)
			withAuthority("")(&r.Config)
			r.restore(backup, source)
			r.wantRefusedJoin(wiretest.NewHost("stranger"), "", wire.ReasonPending)
		})
	}
}

func TestRunningRelayRestoresALostAuthority(t *testing.T) {
	r := newRig(t)
	r.restartWith(relay.AuthorityApproval)
	r.restartWith("")
	testkit.Succeeds(t, "go back in time", r.Store.Update(t.Context(), func(tx store.Tx) error {
		return tx.SetPolicy(store.Policy{Kind: "authority", ChangedAt: t0})
	}))
	r.wantRefusedJoin(wiretest.NewHost("stranger"), "", wire.ReasonPending)
	r.syncAuthority(false)
	testkit.Equal(t, "stored authority", r.storedAuthority().Name, relay.AuthorityApproval)
}

func TestReviewFollowsRotationUntilTheOperatorDecides(t *testing.T) {
	r := newRig(t)
	r.restartWith(relay.AuthorityApproval)
	r.admitted("member")
	r.restartWith(relay.AuthorityHostKey)
	mine, stranger := r.rotated(r.Enrol("mine")), r.Enrol("stranger")
	r.restartWith(relay.AuthorityApproval)
	stranger = r.rotated(stranger)
	testkit.Contains(t, "unreviewed", r.unreviewed(), mine.Pub().String())
	r.approve(mine)
	r.restartWith("")
	testkit.Equal(t, "unreviewed", r.unreviewed(), stranger.Pub().String())
	r.revoke(stranger)
	testkit.Equal(t, "unreviewed", r.unreviewed(), "")
}

func TestEnrolmentReadsTheAuthorityInItsTransaction(t *testing.T) {
	var beforeUpdate atomic.Pointer[func()]
	r := newRig(t, withAuthority(""), func(s *setup) {
		s.Wrap = (&hookStore{beforeUpdate: func() {
			if f := beforeUpdate.Swap(nil); f != nil {
				(*f)()
			}
		}}).wrap
	})
	beforeUpdate.Store(new(func() {
		testkit.Succeeds(t, "require approval", r.Store.Update(t.Context(), func(tx store.Tx) error {
			return tx.SetPolicy(store.Policy{Kind: "authority", Value: []byte(`{"name":"approval","serial":1}`), ChangedAt: t0})
		}))
	}))
	r.wantRefusedJoin(wiretest.NewHost("stranger"), "", wire.ReasonPending)
}

func TestOpenReplicaDoesNotUndoAPrivateAuthority(t *testing.T) {
	c := newCluster(t)
	early, private := c.start(withAuthority(relay.AuthorityHostKey)), c.start(withAuthority(relay.AuthorityApproval))
	early.syncAuthority(false)
	private.syncAuthority(false)
	early.syncAuthority(false)
	early.wantRefusedJoin(wiretest.NewHost("stranger"), "", wire.ReasonPending)

	late := c.start(withAuthority(relay.AuthorityHostKey))
	late.Clock.Advance(16 * time.Minute)
	late.syncAuthority(true)
	late.syncAuthority(false)
	testkit.Equal(t, "after a lasting mistake", late.Relay.AuthorityState().Stored.Name, relay.AuthorityApproval)

	// A replica that opens the relay before it sees the private one is overruled.
	racing := c.start(withAuthority(relay.AuthorityHostKey))
	racing.syncAuthority(false)
	private.wantRefusedJoin(wiretest.NewHost("stranger"), "", wire.ReasonPending)
	visitor := racing.Enrol("visitor")
	private.syncAuthority(false)
	racing.wantRefusedJoin(wiretest.NewHost("stranger"), "", wire.ReasonPending)
	testkit.Equal(t, "unreviewed", private.unreviewed(), visitor.Pub().String())
}

func TestReplicaWithoutAnIssuerServesNoHostOfAHostedRelay(t *testing.T) {
	c := newCluster(t)
	unset := c.start(withAuthority(""))
	early := unset.Enrol("early")
	c.start(withAuthority(relay.AuthorityJWKS)).syncAuthority(false)
	refused(t, "enrol", unset.join(wiretest.NewHost("stranger"), "", ""), relay.Unavailable, "AUTHORITY")
	unset.syncAuthority(false)
	_, err := unset.authenticate(early)
	refused(t, "a host without a session", err, relay.Unauthorized, "SESSION_EXPIRED")
}
