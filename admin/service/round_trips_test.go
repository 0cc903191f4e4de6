package service_test

import (
	"errors"
	"fmt"
	"testing"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/internal/admintest"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/postgres"
	"github.com/agentmbx/agentmbx/relay/store/postgres/pgtest"
	"github.com/agentmbx/agentmbx/relay/store/storetest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

//test:slow
func TestRoundTripsAboutAHostDoNotGrowWithItsAge(t *testing.T) {
	t.Parallel()
	young, old := roundTripsAboutAHost(t, 2, 2), roundTripsAboutAHost(t, 20, 10)
	for call, n := range old {
		if n > young[call] {
			t.Errorf("%s: got %d round trips for an old host; want at most the %d of a young one", call, n, young[call])
		}
	}
}

// roundTripsAboutAHost counts the round trips of each call about a host that its peers have listed.
func roundTripsAboutAHost(t *testing.T, rotations, peers int) map[string]int64 {
	ctx, relayKey := t.Context(), admintest.NewKey()
	st := pgtest.OpenCounting(t, postgres.Options{Key: relayKey.Public()})
	r := admintest.New(t, admintest.Options{Key: relayKey, Store: st})
	key := func(n int) wire.PublicKey { return admintest.HostKey(fmt.Sprint("key", n)) }
	r.AddHosts(store.Enrolment{Key: key(0), Name: "alpha"})
	var peerKeys []wire.PublicKey
	list := func(target wire.PublicKey, senders ...wire.PublicKey) {
		r.Update(func(tx store.Tx) error {
			return tx.PutSenderList(store.SenderList{Target: target, Senders: senders, IAT: r.Now(), Record: []byte("{}"), Sig: "sig"})
		})
	}
	for i := range peers {
		name := fmt.Sprint("peer", i)
		r.AddHosts(store.Enrolment{Name: name})
		peerKeys = append(peerKeys, admintest.HostKey(name))
		list(peerKeys[i], key(0))
	}
	list(key(0), peerKeys...)
	for n := range rotations {
		r.Update(func(tx store.Tx) error {
			_, err := tx.Rotate(store.Rotation{Old: key(n), New: key(n + 1), Name: "alpha", Record: []byte("{}"), At: r.Now()})
			return err
		})
	}
	action := admin.HostAction{Action: admin.Action{Actor: "operator", Reason: "a test"}, Key: key(0), DryRun: true}
	counts := map[string]int64{}
	for call, do := range map[string]func(){
		"Enrolment":    func() { testkit.Must(r.Enrolment(ctx, key(rotations))) },
		"Resolve":      func() { testkit.Must(r.Resolve(ctx, "alpha")) },
		"SenderList":   func() { testkit.Must(r.SenderList(ctx, key(rotations))) },
		"Items":        func() { testkit.Must(r.Items(ctx, admin.ItemFilter{Paging: admin.Paging{Limit: 10}, Sender: key(0)})) },
		"Block":        func() { testkit.Must(r.Block(ctx, admin.BlockAction{HostAction: action})) },
		"Revoke":       func() { testkit.Must(r.Revoke(ctx, action)) },
		"RevokeStolen": func() { testkit.Must(r.RevokeStolen(ctx, action)) },
	} {
		do() // so that the order of the calls does not decide what is cached
		counts[call] = st.RoundTrips(do)
	}
	return counts
}

//test:slow
func TestRoundTripsOfAListDoNotGrowWithItsRows(t *testing.T) {
	t.Parallel()
	short, long := roundTripsOfLists(t, 3), roundTripsOfLists(t, 14)
	for list, n := range long {
		if n > short[list] {
			t.Errorf("%s: got %d round trips for a long list; want at most the %d of a short one", list, n, short[list])
		}
	}
}

// roundTripsOfLists counts the round trips of lists of hosts that have each rotated once and have mail.
func roundTripsOfLists(t *testing.T, hosts int) map[string]int64 {
	ctx, relayKey := t.Context(), admintest.NewKey()
	st := pgtest.OpenCounting(t, postgres.Options{Key: relayKey.Public()})
	r := admintest.New(t, admintest.Options{Key: relayKey, Store: st})
	for i := range hosts {
		name := fmt.Sprint("host", i)
		r.AddHosts(store.Enrolment{Name: name, Account: "of " + name})
		r.Update(func(tx store.Tx) error {
			old, current := admintest.HostKey(name), admintest.HostKey("new "+name)
			_, errRotate := tx.Rotate(store.Rotation{Old: old, New: current, Name: name, Record: []byte("{}"), At: r.Now()})
			_, errInsert := tx.Insert(storetest.Mail(current, old, name, 10))
			return errors.Join(errRotate, errInsert)
		})
	}
	page := admin.Paging{Limit: 50}
	counts := map[string]int64{}
	for list, do := range map[string]func(){
		"keys": func() { testkit.Must(r.Enrolments(ctx, admin.EnrolmentFilter{Paging: page})) },
		"hosts": func() {
			testkit.Must(r.Enrolments(ctx, admin.EnrolmentFilter{Paging: page, CurrentKeys: true, Text: "host"}))
		},
		"version": func() { testkit.Must(r.Enrolments(ctx, admin.EnrolmentFilter{Paging: page, Version: "unknown"})) },
		"watched": func() { testkit.Must(r.Enrolments(ctx, admin.EnrolmentFilter{Paging: page, Watched: true})) },
		"items":   func() { testkit.Must(r.Items(ctx, admin.ItemFilter{Paging: page, Kind: store.KindEnvelope})) },
		"queues":  func() { testkit.Must(r.Queues(ctx, admin.QueueFilter{Paging: page})) },
	} {
		do() // so that the order of the calls does not decide what is cached
		counts[list] = st.RoundTrips(do)
	}
	return counts
}
