package client_test

import (
	"bytes"
	"slices"
	"testing"

	"github.com/agentmbx/agentmbx/relay/client"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

// publishHistory publishes n rotations that lead to h, and returns them with their old keys.
func (r *rig) publishHistory(h *wiretest.Host, n int) (records [][]byte, keys []wire.PublicKey) {
	records, keys = make([][]byte, n), make([]wire.PublicKey, n)
	next := h.Key
	for i := n - 1; i >= 0; i-- {
		old := testkit.Must(wire.GenerateKey())
		records[i], keys[i] = wire.MakeRotation(old, next, h.Name, h.Enc.Public(), t0), old.Public()
		next = old
	}
	testkit.Equal(r.t, "publish", r.client.PublishRotations(r.t.Context(), caller(h), records), nil)
	return records, keys
}

func TestRotationChainPaging(t *testing.T) {
	r := newRig(t)
	alpha, beta := r.enrol("alpha"), r.enrol("beta")
	long, longKeys := r.publishHistory(alpha, 1001)
	short, shortKeys := r.publishHistory(beta, 2)
	page := func(want [][]byte, wantMore bool, keys ...wire.PublicKey) {
		t.Helper()
		got, more, err := r.client.Rotations(t.Context(), caller(beta), keys)
		if err != nil || more != wantMore || !slices.EqualFunc(got, want, bytes.Equal) {
			t.Fatalf("got %d records, %v, %v; want the next %d, %v", len(got), more, err, len(want), wantMore)
		}
	}
	page(nil, false, longKeys[0]) // not among the newest 1,000
	page(slices.Concat(long[1:49], short), true, longKeys[1], shortKeys[0])
	for i := 1; i < len(long); i += 50 {
		page(long[i:i+50], i+50 < len(long), longKeys[i])
	}
	page(nil, false, slices.Repeat(longKeys[:1], client.MaxRotationKeys)...)
}

func TestFeaturesAndRedelivery(t *testing.T) {
	r := newRig(t)
	in := testkit.Must(r.client.Info(t.Context(), nil))
	testkit.Equal(t, "features", in.Features, client.Features{Rotations: true, Redeliver: true, Jobs: true})
	testkit.Equal(t, "rotations_per_day", in.Served["rotations_per_day"], 24)
	alpha, beta := r.enrol("alpha"), r.enrol("beta")
	items := []client.Item{mail(alpha, beta)}
	push := func() string { return testkit.Must(r.client.Push(t.Context(), caller(alpha), items))[0].Status }
	testkit.Equal(t, "first push", push(), "accepted")
	testkit.Must(r.client.Ack(t.Context(), caller(beta), in.Epoch, 1))
	testkit.Equal(t, "retry", push(), "duplicate")
	items[0].Redeliver = true
	testkit.Equal(t, "redelivery", push(), "accepted")
}
