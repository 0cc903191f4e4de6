package relay_test

//test:file core

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/server/relaytest"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

// watchedStore counts calls of View. Unlike a wrapper of store.Store, it keeps
// HostVersion, so the relay caches callers.
type watchedStore struct {
	*sqlite.Store
	views     atomic.Int64
	afterView func() // runs once, after the next View
}

func (s *watchedStore) View(ctx context.Context, fn func(store.Reader) error) error {
	s.views.Add(1)
	err := s.Store.View(ctx, fn)
	if f := s.afterView; f != nil {
		s.afterView = nil
		f()
	}
	return err
}

// cacheRig is a hosted relay on which ann sends mail to bob.
type cacheRig struct {
	*rig
	watched  *watchedStore
	ann, bob *wiretest.Host
}

// newCacheRig returns a rig whose caches hold both hosts.
func newCacheRig(t *testing.T) *cacheRig {
	t.Helper()
	r := &cacheRig{watched: &watchedStore{}}
	r.rig = newRig(t, hosted, func(s *setup) {
		s.Wrap = func(st store.Store) store.Store { r.watched.Store = st.(*sqlite.Store); return r.watched }
	})
	r.ann, r.bob = r.Enrol("ann", quarter.proof()), r.Enrol("bob", session{Account: "other", Client: "c-2", For: day}.proof())
	r.warm()
	return r
}

// warm fills the caches, and checks that ann is then authenticated without a read.
func (r *cacheRig) warm() {
	r.t.Helper()
	r.pushed(r.ann, relaytest.Mail(r.ann, r.bob), relay.StatusAccepted)
	r.wantAuth("")
	views := r.watched.views.Load()
	r.wantAuth("")
	testkit.Equal(r.t, "reads with a warm cache", r.watched.views.Load()-views, 0)
}

// byName authenticates a request that names its host but not its key.
func (r *cacheRig) byName(h *wiretest.Host) (relay.Caller, error) {
	headers := relay.SignedHeaders{Host: h.Name}
	headers.TS, headers.Sig = wire.SignHop(h.Key, "GET", "/", nil, r.Clock.Now())
	list, err := r.Relay.Candidates(r.t.Context(), headers)
	if err != nil {
		return relay.Caller{}, err
	}
	return r.Relay.Verify(list, headers, "GET", "/", nil)
}

const unknownHost = "bad relay hop"

// refusalOf returns the code of a refusal, the text of any other error, or "" for nil.
func refusalOf(err error) string {
	if e, ok := errors.AsType[*relay.Error](err); ok && e.Code != "" {
		return e.Code
	} else if ok {
		return e.Text
	} else if err != nil {
		return err.Error()
	}
	return ""
}

// wantAuth checks the refusal of ann's next request by key and by name.
func (r *cacheRig) wantAuth(want string) {
	r.t.Helper()
	_, err := r.authenticate(r.ann)
	testkit.Equal(r.t, "request by key", refusalOf(err), want)
	_, err = r.byName(r.ann)
	testkit.Equal(r.t, "request by name", refusalOf(err), want)
}

// pushAs pushes from ann to bob as a caller that was verified earlier, so that only the
// transaction can refuse it. It returns the refusal or the item's status.
func (r *cacheRig) pushAs(caller relay.Caller) string {
	results, err := r.Relay.Push(r.t.Context(), caller, []wire.PushItem{relaytest.Mail(r.ann, r.bob)})
	if err != nil {
		return refusalOf(err)
	}
	return results[0].Status
}

func errOf[T any](_ T, err error) error { return err }

func TestAdminActionAppliesToTheNextRequest(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	for _, tt := range []struct {
		name       string
		do         func(r *cacheRig, d relay.Action) error
		auth, push string
	}{
		{"revoke", func(r *cacheRig, d relay.Action) error {
			return errOf(r.Relay.RevokeHost(ctx, r.ann.Pub(), d))
		}, unknownHost, unknownHost},
		{"revoke the target", func(r *cacheRig, d relay.Action) error {
			return errOf(r.Relay.RevokeHost(ctx, r.bob.Pub(), d))
		}, "", "rejected:target not enrolled"},
		{"deny the host", func(r *cacheRig, d relay.Action) error {
			return errOf(r.Relay.Block(ctx, r.ann.Pub(), time.Time{}, d))
		}, "DENIED", "DENIED"},
		{"deny the client", func(r *cacheRig, d relay.Action) error {
			_, _, err := r.Relay.AddDenial(ctx, relay.DenialSpec{ClientID: quarter.Client}, d)
			return err
		}, "DENIED", "DENIED"},
		{"block the account", func(r *cacheRig, d relay.Action) error {
			return errOf(r.Relay.BlockAccount(ctx, quarter.Account, d))
		}, "DENIED", "DENIED"},
		{"start a purge", func(r *cacheRig, d relay.Action) error {
			return errOf(r.Relay.StartPurge(ctx, quarter.Account, d))
		}, "DENIED", "DENIED"},
		{"finish a purge", func(r *cacheRig, d relay.Action) error {
			return errors.Join(errOf(r.Relay.StartPurge(ctx, quarter.Account, d)), errOf(r.Relay.ContinuePurge(ctx, quarter.Account)))
		}, unknownHost, unknownHost},
		{"forget", func(r *cacheRig, d relay.Action) error {
			return errOf(r.Relay.ForgetHosts(ctx, []wire.PublicKey{r.ann.Pub()}, t0.Add(day), d))
		}, unknownHost, unknownHost},
		{"host quota", func(r *cacheRig, d relay.Action) error {
			_, _, err := r.Relay.SetQuota(ctx, hostSubject(r.bob), relay.Quota{Items: 1}, 0, d)
			return err
		}, "", "rejected:quota:queue depth exceeded for bob"},
		{"account quota", func(r *cacheRig, d relay.Action) error {
			_, _, err := r.Relay.SetQuota(ctx, relay.QuotaSubject{Account: "other"}, relay.Quota{Items: 1}, 0, d)
			return err
		}, "", "rejected:quota:sender share exceeded for bob" + notPaired},
		{"maintenance", func(r *cacheRig, d relay.Action) error {
			_, _, err := r.Relay.SetMaintenance(ctx, true, d)
			return err
		}, "", "MAINTENANCE"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			r := newCacheRig(t)
			caller := r.caller(r.ann)
			testkit.Succeeds(t, "dry run", tt.do(r, relay.Action{Actor: "ann", Reason: "a test", Dry: true}))
			r.warm() // fails if the dry run had any effect
			testkit.Succeeds(t, tt.name, tt.do(r, operator))
			for range 2 { // the first round refills the caches
				r.wantAuth(tt.auth)
				testkit.Equal(t, "push", r.pushAs(caller), tt.push)
			}
		})
	}
}

func TestHostChangeAppliesToTheNextRequest(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name       string
		do         func(r *cacheRig)
		auth, push string
	}{
		{"rotation", func(r *cacheRig) {
			testkit.Succeeds(r.t, "new key by name", errOf(r.byName(r.rotated(r.ann))))
		}, unknownHost, unknownHost},
		{"session end", func(r *cacheRig) { r.Clock.Advance(quarter.For) }, "SESSION_EXPIRED", "SESSION_EXPIRED"},
		{"session renewal", func(r *cacheRig) {
			r.Clock.Advance(quarter.For)
			testkit.Succeeds(r.t, "enrol again", r.TryEnrol(r.ann, "", quarter.proof()))
		}, "", relay.StatusAccepted},
		{"deny list", func(r *cacheRig) {
			r.deny(relay.SourceIssuer, list("l-1", 0, relay.DenyEntry{ClientID: quarter.Client}))
		}, "DENIED", "DENIED"},
		{"sender list", func(r *cacheRig) {
			testkit.Succeeds(r.t, "publish", r.publish(r.bob, t0, r.bob))
		}, "", "rejected:sender not accepted by target"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			r := newCacheRig(t)
			caller := r.caller(r.ann)
			tt.do(r)
			for range 2 {
				r.wantAuth(tt.auth)
				testkit.Equal(t, "push", r.pushAs(caller), tt.push)
			}
		})
	}
}

func TestUncommittedRevocationDoesNotShow(t *testing.T) {
	t.Parallel()
	r := newCacheRig(t)
	undo := errors.New("undo")
	var during error
	err := r.Store.Update(t.Context(), func(tx store.Tx) error {
		_, err := tx.Revoke(r.ann.Pub(), t0)
		_, during = r.authenticate(r.ann)
		return errors.Join(err, errOf(tx.Enrolment(r.ann.Pub())), undo)
	})
	testkit.Equal(t, "update", refusalOf(err), undo.Error())
	testkit.Succeeds(t, "request during the transaction", during)
	r.warm()
}

// A request that overlaps a revocation may pass, but must not let later ones pass.
func TestReadThatOverlapsARevocationIsNotCached(t *testing.T) {
	t.Parallel()
	t.Run("read first", func(t *testing.T) {
		r := newCacheRig(t)
		r.watched.afterView = func() { r.revoke(r.bob) }
		r.caller(r.bob)
		testkit.Equal(t, "next request", refusalOf(errOf(r.authenticate(r.bob))), unknownHost)
	})
	t.Run("write first", func(t *testing.T) {
		r := newCacheRig(t)
		testkit.Succeeds(t, "revoke", r.Store.Update(t.Context(), func(tx store.Tx) error {
			return errors.Join(errOf(tx.Revoke(r.ann.Pub(), t0)), errOf(r.authenticate(r.ann)))
		}))
		r.wantAuth(unknownHost)
	})
}

func TestEndedDenialAppliesWhenTheClockGoesBack(t *testing.T) {
	t.Parallel()
	until := t0.Add(time.Minute)
	blocked := func(t *testing.T) (*cacheRig, relay.Caller) {
		r := newCacheRig(t)
		caller := r.caller(r.ann)
		testkit.Succeeds(t, "block", errOf(r.Relay.Block(t.Context(), r.ann.Pub(), until, operator)))
		r.Clock.Set(until)
		return r, caller
	}
	back := until.Add(-time.Millisecond)
	t.Run("between requests", func(t *testing.T) {
		r, caller := blocked(t)
		r.warm()
		r.Clock.Set(back)
		r.wantAuth("DENIED")
		testkit.Equal(t, "push", r.pushAs(caller), "DENIED")
	})
	t.Run("during a request", func(t *testing.T) {
		r, _ := blocked(t)
		r.watched.afterView = func() { r.Clock.Set(back) }
		r.caller(r.ann)
		r.wantAuth("DENIED")
	})
}

func TestNameOverTheHostLimitIsRefusedAtOnce(t *testing.T) {
	t.Parallel()
	r := newCacheRig(t)
	setPerName := func(n int64) {
		l := r.Relay.Limits()
		l.PerName = n
		r.Relay.SetLimits(l)
	}
	setPerName(2)
	twin := r.Enrol("ann", session{Account: "second", For: day}.proof())
	testkit.Succeeds(t, "second host of the name", errOf(r.byName(twin)))
	r.warm()

	setPerName(1)
	testkit.Equal(t, "after the limit was lowered", refusalOf(errOf(r.byName(r.ann))), unknownHost)
	setPerName(2)
	r.warm()

	r.Enrol("ANN", session{Account: "third", For: day}.proof())
	testkit.Equal(t, "after a third host enrolled", refusalOf(errOf(r.byName(r.ann))), unknownHost)
	testkit.Succeeds(t, "by key", errOf(r.authenticate(r.ann)))
}
