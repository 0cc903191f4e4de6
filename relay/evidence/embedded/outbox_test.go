package embedded_test

import (
	"context"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/evidence/embedded"
	"github.com/agentmbx/agentmbx/relay/evidence/outboxtest"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func TestContract(t *testing.T) {
	t.Parallel()
	outboxtest.Run(t, func(t *testing.T, now func() time.Time) outboxtest.Subject {
		o := sqlite.Options{Dir: t.TempDir(), Key: newKey(t), Now: now, SeqNow: func() int64 { return 0 }, Free: ampleDisk}
		var opened ownStore
		return outboxtest.Subject{
			Open: func() (outboxtest.Outbox, outboxtest.Producers, error) {
				s, err := sqlite.Open(context.Background(), o)
				if err != nil {
					return nil, nil, err
				}
				opened = ownStore{embedded.New(s), s, t}
				opened.Now = now
				return opened, opened, nil
			},
			Count: func(ctx context.Context) (map[evidence.State]int64, error) {
				if err := opened.store.Check(ctx); err != nil { // Check verifies the counters against the rows
					return nil, err
				}
				c, err := opened.Counts(ctx)
				return c.ByState, err
			},
		}
	})
}

func newKey(t testing.TB) wire.PublicKey {
	t.Helper()
	k, err := wire.GenerateKey()
	if err != nil {
		t.Fatal(err)
	}
	return k.Public()
}

// ownStore is an outbox that closes its store. Its sessions are enrolled hosts.
type ownStore struct {
	*embedded.Outbox
	store *sqlite.Store
	t     *testing.T
}

func (o ownStore) Close() error { return o.store.Close() }

// Begin enrols a host.
func (o ownStore) Begin(ctx context.Context, _ uuid.UUID) (evidence.Fence, error) {
	key := newKey(o.t)
	return evidence.Fence{Resource: evidence.Session, ID: key.String(), Version: 1}, o.store.Update(ctx, func(tx store.Tx) error {
		return tx.PutEnrolment(store.Enrolment{Key: key, Name: "host", AuthorizedBy: "test", EnrolledAt: o.Now()})
	})
}

// Renew does nothing, because a host's session is always at version 1.
func (o ownStore) Renew(_ context.Context, _ uuid.UUID, f evidence.Fence) (evidence.Fence, error) {
	return f, nil
}

// End purges a host.
func (o ownStore) End(ctx context.Context, _ uuid.UUID, f evidence.Fence) error {
	key, err := wire.ParsePublicKey(f.ID)
	if err != nil {
		return err
	}
	return o.store.Update(ctx, func(tx store.Tx) error { return tx.MarkPurging(key, "", o.Now()) })
}
