package service_test

import (
	"fmt"
	"testing"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/internal/admintest"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/postgres"
	"github.com/agentmbx/agentmbx/relay/store/postgres/pgtest"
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
