package service_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/internal/admintest"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/postgres"
	"github.com/agentmbx/agentmbx/relay/store/postgres/pgtest"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// queueIDs queues an item with each ID for beta.
func (r *traceRig) queueIDs(sender wire.PublicKey, ids ...string) {
	r.Update(func(tx store.Tx) error {
		for _, id := range ids {
			it := store.Item{Target: r.beta.Pub(), Kind: store.KindEnvelope, ID: id, Sender: sender, AcceptedAt: r.Now(), Wire: []byte("x")}
			it.Hash = wire.Hash(it.Wire)
			if _, err := tx.Insert(it); err != nil {
				return err
			}
		}
		return nil
	})
}

func TestTraceOfAPrefix(t *testing.T) {
	t.Parallel()
	checkPrefixes(t, newTraceRig(t))
}

//test:slow
func TestTraceOfAPrefixOnPostgreSQL(t *testing.T) {
	t.Parallel()
	key := admintest.NewKey()
	st := pgtest.Open(t, postgres.Options{URL: pgtest.URL(t), Key: key.Public()})
	r := admintest.New(t, admintest.Options{Clock: admintest.NewClock(), Key: key, Store: st})
	checkPrefixes(t, newTraceRigOn(&rig{Rig: r}))
}

func checkPrefixes(t *testing.T, r *traceRig) {
	const (
		first, second = "70AAAAAAAAAAAAAAAAAAAAAAAA", "70ABBBBBBBBBBBBBBBBBBBBBBB"
		overLAN       = "71CCCCCCCCCCCCCCCCCCCCCCCC"
		rejected      = "72DDDDDDDDDDDDDDDDDDDDDDDD"
	)
	r.queueIDs(r.alpha.Pub(), first, second, "job", "job-2", "a%b", "axb", "c_d", "cxd", "Mixed", "é東京")
	r.queueIDs(r.gamma.Pub(), first)
	r.confirm(r.beta, r.alpha, first)
	r.confirm(r.beta, r.alpha, overLAN)
	r.pushItem(r.alpha, wire.PushItem{ID: rejected, Kind: wire.KindEnvelope, Targets: []wire.PushTarget{{Key: key("nobody"), KeyOK: true}}})
	for prefix, want := range map[string]string{
		"70AA": first, "70ab": second, "71": overLAN, "72d": rejected,
		"job": "job", "job-": "job-2", "a%": "a%b", "c_": "c_d", "Mi": "Mixed", "é": "é東京",
		"%": "", "_": "", "mi": "", "73": "", first + ":": "",
	} {
		got, err := r.Trace(t.Context(), admin.TraceQuery{ID: prefix})
		testkit.NoError(t, err)
		if want == "" {
			testkit.Equal(t, prefix+" has no record", strings.Contains(got.Diagnosis, "no record") && got.ID == prefix, true)
		} else if got.ID != want || !got.Found() {
			t.Errorf("%s: got %+v; want the trace of %s", prefix, got, want)
		}
	}
	_, err := r.Trace(t.Context(), admin.TraceQuery{ID: "7"})
	if want := fmt.Sprintf("%q, %q, %q", first, second, overLAN); !errors.Is(err, errkind.ErrBadRequest) || !strings.HasSuffix(err.Error(), want) {
		t.Errorf("an ambiguous prefix: got %v; want a bad request that lists %s", err, want)
	}
}

func TestTraceOfAPrefixIsNotMisledByManyCopies(t *testing.T) {
	t.Parallel()
	r := newTraceRig(t)
	r.Update(func(tx store.Tx) error {
		for i := range 1025 {
			it := store.Item{Target: r.beta.Pub(), Kind: store.KindEnvelope, ID: "m1", Sender: key(fmt.Sprint(i)), AcceptedAt: r.Now(), Wire: []byte("x")}
			it.Hash = wire.Hash(it.Wire)
			if _, err := tx.Insert(it); err != nil {
				return err
			}
		}
		return nil
	})
	r.queueIDs(r.alpha.Pub(), "m2")
	if _, err := r.Trace(t.Context(), admin.TraceQuery{ID: "m"}); !errors.Is(err, errkind.ErrBadRequest) {
		t.Errorf("got %v; want a bad request", err)
	}
}
