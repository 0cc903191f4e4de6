package alert_test

import (
	"context"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin/alert"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/postgres"
	"github.com/agentmbx/agentmbx/relay/store/postgres/pgtest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// In each case something happens while the leader sends the first part of an alert.
//
//test:slow
func TestSharedStoreSends(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name, text       string
		takeOver, resume bool // a peer takes the lease; it also runs a pass
		state, arrived   string
	}{
		{"a peer starts", "a b", false, false, store.DeliveryDelivered, "a×1 b×1"},
		{"the term ends in the last part", "a", true, false, store.DeliveryDelivered, "a×1"},
		{"the term ends between parts", "a b", true, false, store.DeliveryPending, "a×1"},
		{"the next leader recovers", "a b", true, true, store.DeliveryReview, "a×1"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			ctx, ch := t.Context(), &fakeChannel{name: "ops"}
			st := pgtest.Open(t, postgres.Options{URL: pgtest.URL(t), Key: wire.PublicKey{1}})
			elect := func(term int64) context.Context {
				testkit.NoError(t, st.Update(ctx, func(tx store.Tx) error {
					return tx.SetLease(store.Lease{Holder: "replica", Term: term, Expires: time.Now().Add(time.Hour)})
				}))
				return store.WithTerm(ctx, term)
			}
			o := alert.Options{Store: st, Settings: to(ch), Now: func() time.Time { return noon }}
			leader, peer := alert.New(o), alert.New(o)
			ch.hook = func(string) {
				_, err := peer.Recover(ctx)
				if err == nil && tt.takeOver {
					next := elect(2)
					if tt.resume {
						_, err = peer.Pass(next)
					}
				}
				if err != nil {
					t.Error(err)
				}
			}
			testkit.NoError(t, st.Update(ctx, func(tx store.Tx) error { return tx.AddAlert(store.Alert{At: noon, Kind: "crashed", Text: tt.text}) }))
			_, err := leader.Pass(elect(1))
			testkit.NoError(t, err)
			testkit.NoError(t, st.View(ctx, func(r store.Reader) error {
				counts, err := r.DeliveryCounts()
				testkit.Equal(t, tt.state+" deliveries", counts[tt.state], 1)
				return err
			}))
			testkit.Equal(t, "arrived", ch.count(), tt.arrived)
		})
	}
}
