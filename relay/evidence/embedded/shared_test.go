package embedded_test

import (
	"context"
	"errors"
	"path/filepath"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/evidence/embedded"
	"github.com/agentmbx/agentmbx/relay/evidence/sink"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/postgres"
	"github.com/agentmbx/agentmbx/relay/store/postgres/pgtest"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func TestSharedStoreRecoversClaimsOfDeadLeader(t *testing.T) {
	t.Parallel()
	ctx, key, now := t.Context(), wire.PublicKey{1}, time.Date(2026, 10, 2, 12, 0, 0, 0, time.UTC)
	st := pgtest.Open(t, postgres.Options{URL: pgtest.URL(t), Key: key})
	event, err := embedded.NewRelayEvent(key, evidence.RelayDrill, now, map[string]any{"passed": true})
	if err != nil {
		t.Fatal(err)
	}
	if err := st.Update(ctx, func(tx store.Tx) error {
		return errors.Join(tx.AddEvidence(event), tx.SetLease(store.Lease{Holder: "next", Term: 2, Expires: now}))
	}); err != nil {
		t.Fatal(err)
	}
	if rows, err := embedded.New(st).Claim(ctx, 1, now); err != nil || len(rows) != 1 {
		t.Fatalf("claim: got %v, %v; want the event", rows, err)
	}
	path := filepath.Join(t.TempDir(), "sink.db")
	p := embedded.NewProjector(embedded.Options{Store: st, Now: func() time.Time { return now.Add(2 * time.Minute) },
		Open: func(ctx context.Context) (evidence.Sink, error) { return sink.OpenSQLite(ctx, path) }})
	if _, err := p.Pass(store.WithTerm(ctx, 1)); !errors.Is(err, store.ErrNotLeader) {
		t.Errorf("a pass in the old term: got %v; want ErrNotLeader", err)
	}
	if got, err := p.Pass(store.WithTerm(ctx, 2)); err != nil || got != "1 recovered, 1 delivered" {
		t.Errorf("a pass of the next leader: got %q, %v; want the event delivered", got, err)
	}
}
