package relay_test

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/internal/relaytest"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/capability"
	"github.com/agentmbx/agentmbx/relay/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// basicStore has only the interface of the first release.
type basicStore struct{ store.Store }

func (s basicStore) View(ctx context.Context, fn func(store.Reader) error) error {
	return s.Store.View(ctx, func(v store.Reader) error { return fn(struct{ store.Reader }{v}) })
}

func (s basicStore) Update(ctx context.Context, fn func(store.Tx) error) error {
	return s.Store.Update(ctx, func(tx store.Tx) error { return fn(struct{ store.Tx }{tx}) })
}

func TestStoreWithoutOptionalInterfaces(t *testing.T) {
	t.Parallel()
	r := newRig(t, func(s *setup) {
		s.Wrap = func(st store.Store) store.Store { return basicStore{st} }
		s.Limits.RotationsPerDay = 0
	})
	testkit.Equal(t, "features", testkit.Must(r.Relay.Info(t.Context(), nil)).Features, relay.Features{})
	a := r.Enrol("alpha")
	b := r.rotated(a)
	_, _, err := r.Relay.Rotations(t.Context(), []wire.PublicKey{a.Pub()})
	refused(t, "lookup", err, relay.NotFound, "NOT_FOUND")
	refused(t, "publish", r.Relay.PublishRotations(t.Context(), r.caller(b), chain(a, b)), relay.NotFound, "NOT_FOUND")
	it := withRedeliver(relaytest.Mail(b, b))
	r.pushed(b, it, "accepted")
	r.ack(b, 1)
	r.pushed(b, it, "duplicate")
}

func wantErrorIf(t *testing.T, what string, err error, expected bool, want error) {
	t.Helper()
	if !expected {
		want = nil
	}
	if !errors.Is(err, want) {
		t.Errorf("%s: got %v; want %v", what, err, want)
	}
}

func TestStoreWithAnySubsetOfCapabilities(t *testing.T) {
	t.Parallel()
	for set := range capabilitySet(hasAll + 1) {
		t.Run(fmt.Sprintf("%04b", set), func(t *testing.T) {
			r := newRig(t, withAccounts, func(s *setup) { s.Wrap = (&subsetStore{views: set, updates: set}).wrap })
			protocol := set&hasProtocol != 0
			testkit.Equal(t, "features", testkit.Must(r.Relay.Info(t.Context(), nil)).Features, relay.Features{Rotations: protocol, Redeliver: protocol})
			host := r.rotated(r.Enrol("alpha", "acme"))
			r.pushed(host, relaytest.Mail(host, host), "accepted")
			testkit.Equal(t, "acked", r.ack(host, 1).Deleted, 1)
			testkit.Succeeds(t, "record stats", r.Relay.RecordStats(t.Context()))
			_, err := r.Relay.Stats(t.Context(), t0, 0)
			wantErrorIf(t, "stats", err, set&hasRecords == 0, errors.ErrUnsupported)

			canBlock := set&hasPolicies != 0 && set&hasAccounts != 0
			_, err = r.Relay.BlockAccount(t.Context(), "acme", operator)
			wantErrorIf(t, "block", err, !canBlock, errors.ErrUnsupported)
			_, err = r.authenticate(host)
			testkit.Equal(t, "refused after the block", err != nil, canBlock)
		})
	}
}

func TestTransactionThatLosesACapabilityFails(t *testing.T) {
	t.Parallel()
	st := &subsetStore{views: hasAll, updates: hasAll}
	r := newRig(t, withAccounts, func(s *setup) { s.Wrap = st.wrap })
	host, blocked := r.Enrol("alpha", "acme"), r.Enrol("beta", "evil")
	caller, blockedCaller := r.caller(host), r.caller(blocked)
	testkit.Must(r.Relay.BlockAccount(t.Context(), "evil", operator))
	for set := range capabilitySet(hasAll + 1) {
		st.views, st.updates = set, set
		check := func(what string, err error, needs capabilitySet) {
			t.Helper()
			needs |= hasPolicies
			wantErrorIf(t, fmt.Sprintf("%s with %04b", what, set), err, set&needs != needs, capability.ErrHidden)
		}
		_, err := r.Relay.Info(t.Context(), nil)
		check("info", err, hasProtocol)
		_, err = r.Relay.Push(t.Context(), caller, []wire.PushItem{relaytest.Mail(host, host)})
		check("push", err, hasProtocol)
		_, err = r.Relay.BlockAccount(t.Context(), fmt.Sprint("account", set), operator)
		check("block", err, hasAccounts)
		check("record stats", r.Relay.RecordStats(t.Context()), hasRecords)

		_, errHop := r.authenticate(blocked)
		_, errPush := r.Relay.Push(t.Context(), blockedCaller, []wire.PushItem{relaytest.Mail(blocked, host)})
		if errHop == nil || errPush == nil {
			t.Errorf("blocked host with %04b: got %v and %v; want two errors", set, errHop, errPush)
		}
	}
}

func TestStartRefusesPoliciesInOnlyOneKindOfTransaction(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	for views := range capabilitySet(hasAll + 1) {
		for _, updates := range []capabilitySet{views, views ^ hasPolicies} {
			o := r.Options
			o.Store = &subsetStore{r.Store, views, updates}
			_, err := relay.New(t.Context(), o)
			wantErrorIf(t, fmt.Sprintf("views %04b, updates %04b", views, updates), err, views != updates, capability.ErrHidden)
		}
	}
}

// A wrapper that hides policies from every transaction must not hide a block that was
// stored without it, whether before or after the relay started.
func TestWrapperCannotHideStoredPolicies(t *testing.T) {
	t.Parallel()
	r := newRig(t, withAccounts, func(s *setup) { s.Wrap = func(st store.Store) store.Store { return basicStore{st} } })
	host := r.Enrol("alpha", "acme")
	r.caller(host)
	direct := relay.Detached(relay.Options{Store: r.Store, Now: r.Clock.Now})
	testkit.Must(direct.BlockAccount(t.Context(), "acme", operator))

	_, err := r.authenticate(host)
	wantErrorIf(t, "request", err, true, capability.ErrHidden)
	_, err = r.Relay.Status(t.Context())
	wantErrorIf(t, "status", err, true, capability.ErrHidden)
	err = basicStore{r.Store}.View(t.Context(), func(v store.Reader) error {
		_, err := relay.ReadAccountState(v, "acme")
		return err
	})
	wantErrorIf(t, "read through the wrapper", err, true, capability.ErrHidden)
	o := r.Options
	o.Store = basicStore{r.Store}
	_, err = relay.New(t.Context(), o)
	wantErrorIf(t, "start", err, true, capability.ErrHidden)

	testkit.Must(direct.UnblockAccount(t.Context(), "acme", operator))
	r.caller(host)
}

// replicaViews has the Reader of a shared store, but does not implement store.Shared.
type replicaViews struct{ basicStore }

func (s replicaViews) View(ctx context.Context, fn func(store.Reader) error) error {
	return s.Store.View(ctx, func(v store.Reader) error {
		return fn(struct {
			store.Reader
			store.SharedReader
		}{Reader: v})
	})
}

// plainViews implements store.Shared, but its transactions have no replica state.
type plainViews struct{ store.Store }

func (plainViews) Join(store.Member) {}
func (plainViews) Problem() error    { return nil }

func TestStartRefusesAPartlySharedStore(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	for _, st := range []store.Store{replicaViews{basicStore{r.Store}}, plainViews{r.Store}} {
		o := r.Options
		o.Store = st
		_, err := relay.New(t.Context(), o)
		wantErrorIf(t, fmt.Sprintf("%T", st), err, true, capability.ErrHidden)
	}
}

func TestWrappedReaderOfASharedStoreCannotHideMaintenance(t *testing.T) {
	r, _ := twoReplicas(t)
	read := func() error {
		return basicStore{r.shared}.View(t.Context(), func(v store.Reader) error {
			_, err := relay.ReadMaintenance(v)
			return err
		})
	}
	testkit.Succeeds(t, "read without policies", read())
	_, _, err := r.Relay.SetMaintenance(t.Context(), true, operator)
	testkit.Succeeds(t, "turn maintenance on", err)
	wantErrorIf(t, "read in maintenance", read(), true, capability.ErrHidden)
}
