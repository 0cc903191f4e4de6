package host

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// mailFromUnpairedHost has gamma send mail that beta quarantines, because beta has not
// paired with gamma.
func mailFromUnpairedHost(t *testing.T, w *world) (beta, gamma *testHost, msg string) {
	t.Helper()
	beta, gamma = w.host("beta"), w.host("gamma")
	gamma.pin(beta, deadAddr)
	beta.relayPassOnly()
	msg = gamma.sendByRelay(beta, "hello")
	testkit.Equal(t, "quarantined", beta.relayPassOnly().Quarantined, 1)
	testkit.Equal(t, "reason", beta.quarantineReason(), hostdb.NotPaired)
	testkit.Equal(t, "still wanted by the relay", w.relay.queued(beta), 0)
	return beta, gamma, msg
}

func TestQuarantineIsRetriedOncePaired(t *testing.T) {
	w := newWorld(t)
	beta, gamma, msg := mailFromUnpairedHost(t, w)
	testkit.Equal(t, "retried before", beta.tick().Retried, 0)
	beta.pin(gamma, deadAddr)
	testkit.Equal(t, "retried", beta.tick().Retried, 1)
	testkit.Equal(t, "inbox", beta.inbox(), 1)
	testkit.Equal(t, "body", beta.body(msg), "the body of hello")
	testkit.Equal(t, "in quarantine", beta.count("quarantine"), 0)
	testkit.Equal(t, "released", beta.auditCount("quarantine.released"), 1)
	testkit.Equal(t, "retried again", beta.tick().Retried, 0)
	for range 2 {
		beta.relayPassOnly()
		gamma.relayPassOnly()
	}
	testkit.Equal(t, "settled", gamma.sentState(msg), "settled")
}

func TestQuarantineIsNotRetriedUnderAnotherName(t *testing.T) {
	w := newWorld(t)
	beta, gamma, _ := mailFromUnpairedHost(t, w)
	testkit.NoError(t, beta.db.Write(t.Context(), func(tx *hostdb.Tx) error { return beta.addPeer(tx, "delta", gamma.Key(), "", deadAddr) }))
	for range 3 {
		testkit.Equal(t, "retried", beta.tick().Retried, 0)
	}
	testkit.Equal(t, "tried at all", beta.queryValue[int64]("SELECT max(retried_at) FROM quarantine"), 0)
	testkit.Equal(t, "reason", beta.quarantineReason(), hostdb.NotPaired)
	testkit.Equal(t, "inbox", beta.inbox(), 0)
}

func TestQuarantineIsNotRetriedForAnotherKey(t *testing.T) {
	w := newWorld(t)
	beta, _, _ := mailFromUnpairedHost(t, w)
	beta.pin(w.host("gamma"), deadAddr) // same name, different key
	for range 3 {
		testkit.Equal(t, "retried", beta.tick().Retried, 0)
	}
	testkit.Equal(t, "tried at all", beta.queryValue[int64]("SELECT max(retried_at) FROM quarantine"), 0)
}

// If a retry fails for a new reason, the item is not retried again.
func TestARetryThatFailsIsTheLast(t *testing.T) {
	w := newWorld(t)
	beta, gamma := w.host("beta"), w.host("gamma")
	beta.relayPassOnly()
	gamma.pin(beta, deadAddr)
	// Seal the message for a key that beta never had.
	enc := testkit.Must(wire.GenerateEncKey()).Public()
	gamma.sql("UPDATE peers SET enc_key = ?", enc[:])
	gamma.sendByRelay(beta, "for somebody else")
	beta.relayPassOnly()
	beta.pin(gamma, deadAddr)
	testkit.Equal(t, "retried", beta.tick().Retried, 0)
	testkit.Equal(t, "reason", beta.quarantineReason(), "rejected:undecryptable body")
	at := beta.queryValue[int64]("SELECT retried_at FROM quarantine")
	w.clock.Advance(time.Second)
	beta.tick()
	testkit.Equal(t, "tried again", beta.queryValue[int64]("SELECT retried_at FROM quarantine"), at)
}

// Each tick retries at most 100 quarantined items, and the next tick continues with the rest.
func TestRetriesAreBounded(t *testing.T) {
	skipBulkTest(t)
	w := newWorld(t)
	beta, gamma := w.host("beta"), w.host("gamma")
	beta.pin(gamma, deadAddr)
	for i := range 150 {
		beta.sql(`INSERT INTO quarantine (relay, epoch, seq, kind, item_id, sender, claims, reason, wire, at) VALUES ('r', 'e', ?, 'envelope', ?, ?, 'gamma', ?, x'7b7d', 1)`,
			i, fmt.Sprint(i), gamma.Key().String(), hostdb.NotPaired)
	}
	for _, want := range []int64{100, 150, 150} {
		beta.tick()
		testkit.Equal(t, "tried", beta.queryValue[int64]("SELECT count(*) FROM quarantine WHERE retried_at > 0"), want)
	}
	testkit.Equal(t, "kept", beta.count("quarantine"), 150)
}

// The operator can inspect, retry and discard quarantined items.
func TestQuarantineByHand(t *testing.T) {
	w := newWorld(t)
	ctx := t.Context()
	beta, gamma, msg := mailFromUnpairedHost(t, w)
	list := testkit.Must(beta.Quarantine(ctx, 0, 10))
	q := testkit.Must(beta.Quarantined(ctx, list[0].ID))
	testkit.Equal(t, "item", q.ItemID, msg)
	testkit.Equal(t, "sender", q.Sender, gamma.Key().String())
	testkit.Equal(t, "claims", q.Claims, "gamma")
	testkit.Equal(t, "beta can open it", beta.opens(q.Wire), true)
	testkit.Equal(t, "bytes", q.Bytes, int64(len(q.Wire)))

	testkit.Equal(t, "tried again", testkit.Must(beta.RetryQuarantined(ctx, q.ID)), hostdb.NotPaired)
	testkit.Equal(t, "kept", beta.count("quarantine"), 1)
	beta.pin(gamma, deadAddr)
	testkit.Equal(t, "tried once paired", testkit.Must(beta.RetryQuarantined(ctx, q.ID)), "accepted")
	testkit.Equal(t, "inbox", beta.inbox(), 1)
	if _, err := beta.RetryQuarantined(ctx, q.ID); !errors.Is(err, ErrNotQuarantined) {
		t.Errorf("once more: got %v; want ErrNotQuarantined", err)
	}

	enc := testkit.Must(wire.GenerateEncKey()).Public()
	gamma.sql("UPDATE peers SET enc_key = ?", enc[:])
	gamma.sendByRelay(beta, "junk")
	beta.relayPassOnly()
	list = testkit.Must(beta.Quarantine(ctx, q.ID, 10))
	testkit.NoError(t, beta.DiscardQuarantined(ctx, list[0].ID))
	testkit.Equal(t, "in quarantine", beta.count("quarantine"), 0)
	testkit.Equal(t, "audited", beta.auditCount("quarantine.discarded"), 1)
	if err := beta.DiscardQuarantined(ctx, list[0].ID); !errors.Is(err, ErrNotQuarantined) {
		t.Errorf("discard again: got %v; want ErrNotQuarantined", err)
	}
}

func TestFailedRetryKeepsDoctorUnhealthy(t *testing.T) {
	w := newWorld(t)
	w.hideFeatures()
	alpha, beta := relayOnlyPair(w)
	testkit.Must(alpha.RotateKey(t.Context()))
	alpha.send(beta, "signed by the new key")
	runRounds(alpha, beta)
	held := testkit.Must(beta.Quarantine(t.Context(), 0, 10))
	testkit.Equal(t, "retry", testkit.Must(beta.RetryQuarantined(t.Context(), held[0].ID)), hostdb.BadSignature)
	hasCheck(t, beta.doctor(), LevelFail, "receiving", "unknown key")
}
