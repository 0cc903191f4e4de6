package relay_test

import (
	"crypto/rand"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// issueList returns a new deny list whose iat is offset from the rig's clock.
func (r *rig) issueList(offset time.Duration, entries ...relay.DenyEntry) string {
	return list(rand.Text(), r.Clock.Now().Add(offset).Truncate(time.Second).Sub(t0), entries...)
}

func (r *rig) wantListRefused(what, source, token, code string) {
	r.t.Helper()
	_, err := r.Relay.ApplyDenyList(r.t.Context(), source, token)
	refused(r.t, what, err, relay.Conflict, code)
}

func TestLateDenyList(t *testing.T) {
	onHostedStores(t, func(t *testing.T, r *rig) {
		h := r.Enrol("laptop", quarter.proof())
		late := r.issueList(-time.Minute, byKey(h))
		h = r.rotated(h)
		r.deny(relay.SourceIssuer, r.issueList(0))
		r.deny(relay.SourceIssuerList, r.issueList(0))
		r.wantListRefused("fetched", relay.SourceIssuerList, late, "OLDER")
		testkit.Equal(t, "added", r.deny(relay.SourceIssuer, late).Added, 2)
		_, err := r.authenticate(h)
		refused(t, "the host", err, relay.Unauthorized, "DENIED")
		r.wantListRefused("a replay", relay.SourceIssuer, late, "SEEN")

		ended := relay.DenyEntry{ClientID: "c-2", Until: r.Clock.Now()}
		r.wantListRefused("expired", relay.SourceIssuer, r.issueList(-16*time.Minute, ended), "OLDER")
		testkit.Equal(t, "while its tokens last", r.deny(relay.SourceIssuer, r.issueList(-15*time.Minute, ended)).Added, 1)

		long := make([]relay.DenyEntry, 1001)
		for i := range long {
			long[i] = ended
		}
		long[600] = relay.DenyEntry{ClientID: "c-3"}
		testkit.Equal(t, "in a middle batch", r.deny(relay.SourceIssuer, r.issueList(-time.Hour, long...)).Added, 1)
	})
}

func TestDenyListsAfterALift(t *testing.T) {
	onHostedStores(t, func(t *testing.T, r *rig) {
		h := r.Enrol("laptop", quarter.proof())
		entry := byKey(h)
		h = r.rotated(h)
		first := r.issueList(-2*time.Minute, entry)
		r.deny(relay.SourceIssuer, first)
		r.Clock.Advance(time.Second / 2)
		r.liftNewestDenial()
		h = r.rotated(h)
		r.wantListRefused("late", relay.SourceIssuer, r.issueList(-time.Hour, entry), "OLDER")
		for _, source := range []string{relay.SourceIssuer, relay.SourceIssuerList} {
			testkit.Equal(t, "the newest list of "+source, r.deny(source, r.issueList(-61*time.Second, entry, relay.DenyEntry{ClientID: "c-2"})).Added, 1)
		}
		r.caller(h)
		sameSecond := r.issueList(0, entry)
		r.Clock.Advance(2 * time.Hour)
		testkit.Must(r.Relay.PruneDenials(t.Context()))
		r.wantListRefused("a replay of a forgotten list", relay.SourceIssuer, first, "OLDER")
		testkit.Equal(t, "of the same second", r.deny(relay.SourceIssuer, sameSecond).Added, 1)
	})
}

func TestLiftWithWrongClocks(t *testing.T) {
	onHostedStores(t, func(t *testing.T, r *rig) {
		entry, now := relay.DenyEntry{ClientID: "c-1"}, r.Clock.Now()
		r.deny(relay.SourceIssuer, r.issueList(40*time.Second, entry))
		r.Clock.Advance(365 * day)
		r.liftNewestDenial()
		r.Clock.Set(now)
		r.wantListRefused("the issuer is ahead", relay.SourceIssuer, r.issueList(30*time.Second, entry), "OLDER")
		testkit.Equal(t, "the relay was ahead", r.deny(relay.SourceIssuer, r.issueList(50*time.Second, entry)).Added, 1)
	})
}

func TestNewDenialFromASlowClockAfterALift(t *testing.T) {
	onHostedStores(t, func(t *testing.T, r *rig) {
		entry := relay.DenyEntry{ClientID: "c-1"}
		r.deny(relay.SourceIssuer, r.issueList(-50*time.Second, entry))
		r.liftNewestDenial()
		testkit.Equal(t, "a copy of the lifted list", r.deny(relay.SourceIssuerList, r.issueList(-50*time.Second, entry)).Added, 0)
		r.deny(relay.SourceIssuer, r.issueList(-30*time.Second))
		r.wantListRefused("out of order", relay.SourceIssuer, r.issueList(-40*time.Second, entry), "OLDER")
		testkit.Equal(t, "the newest list", r.deny(relay.SourceIssuer, r.issueList(-20*time.Second, entry)).Added, 1)
	})
}

func TestLiftSurvivesRestore(t *testing.T) {
	t.Parallel()
	for _, source := range restoreSources[:3] {
		r := newRig(t, hosted)
		entry, backup := relay.DenyEntry{ClientID: "c-1"}, r.snapshot()
		r.deny(relay.SourceIssuer, r.issueList(-2*time.Minute, entry))
		r.liftNewestDenial()
		r.restore(backup, source)
		testkit.Equal(t, source, r.deny(relay.SourceIssuer, r.issueList(-61*time.Second, entry)).Added, 0)
	}
}

func TestLiftByAnEarlierRelease(t *testing.T) {
	onHostedStores(t, func(t *testing.T, r *rig) {
		entry := relay.DenyEntry{ClientID: "c-1"}
		r.deny(relay.SourceIssuer, r.issueList(0, entry))
		id := r.allDenials()[0].ID
		testkit.Succeeds(t, "lift", r.Options.Store.Update(t.Context(), func(tx store.Tx) error {
			logged := map[string]any{"denial": map[string]string{"client_id": "c-1", "source": "issuer"}}
			return errors.Join(tx.RemoveDenial(id), store.AppendLog(tx, r.Clock.Now(), "unblock", logged))
		}))
		r.wantListRefused("late", relay.SourceIssuer, r.issueList(-time.Second, entry), "OLDER")
	})
}

func TestOldEntryDoesNotDenyAReadmittedHost(t *testing.T) {
	onHostedStores(t, func(t *testing.T, r *rig) {
		h := r.Enrol("laptop", quarter.proof())
		entry := byKey(h)
		entry.Until = r.Clock.Now()
		denyAndReadmit(r, h)
		r.pruneAllDenials()
		testkit.Equal(t, "added", r.deny(relay.SourceIssuerList, r.issueList(0, entry)).Added, 0)
		r.wantReplaceable(h, false)
	})
}

func TestDenyListIsOvertaken(t *testing.T) {
	t.Parallel()
	hook := &hookStore{}
	r := newRig(t, hosted, func(s *setup) { s.Wrap = hook.wrap })
	entries := make([]relay.DenyEntry, 501)
	for i := range entries {
		entries[i].ClientID = fmt.Sprint("c-", i)
	}
	updates := 0
	hook.beforeUpdate = func() {
		if updates++; updates == 2 {
			r.deny(relay.SourceIssuer, r.issueList(0))
		}
	}
	testkit.Equal(t, "added", r.deny(relay.SourceIssuer, r.issueList(-time.Second, entries...)).Added, 501)
}
