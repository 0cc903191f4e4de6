package relay_test

//test:file core

import (
	"encoding/json"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/server/relaytest"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func TestRestart(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	alpha, beta := r.Enrol("alpha"), r.Enrol("beta")
	ad, sig := wire.MakeEncAd(beta.Key, "beta", beta.Enc.Public(), t0, t0.Add(day))
	testkit.Succeeds(t, "publish", r.Relay.PutEncAd(t.Context(), r.caller(beta), ad, sig))
	it := relaytest.Mail(alpha, beta)
	r.pushed(alpha, it, "accepted")
	epoch := r.Epoch()
	r.Clock.Advance(time.Minute)
	r.restart()

	testkit.Equal(t, "epoch", r.Epoch(), epoch)
	r.caller(alpha)
	found, err := r.Relay.EncKey(t.Context(), r.caller(alpha), "", "beta")
	if err != nil || found.Ad == nil || string(found.Ad.Record) != string(ad) {
		t.Errorf("ad: got %+v, %v; want the published one", found, err)
	}
	testkit.Equal(t, "queue", r.queued(beta), "1:"+it.ID)
	testkit.Equal(t, "next seq", r.pushed(alpha, relaytest.Mail(alpha, beta), "accepted").Targets[0].Seq, 2)

	other := testkit.Must(wire.GenerateKey())
	if _, err := relay.New(t.Context(), relay.Options{Store: r.Store, Key: other, Limits: relay.DefaultLimits()}); err == nil {
		t.Error("a relay of another key: got no error; want it refused")
	}
	testkit.Succeeds(t, "close", r.Store.Close())
	if _, err := sqlite.Open(t.Context(), sqlite.Options{Dir: r.Dir, Key: other.Public()}); err == nil {
		t.Error("open with another key: got no error; want it refused")
	}
	r.Start()
	testkit.Equal(t, "epoch after all that", r.Epoch(), epoch)
}

// A store whose heartbeat is old or in the future may be an older copy, so it gets a new
// epoch at start-up.
func TestHeartbeatAtStart(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	for _, tt := range []struct {
		name    string
		away    time.Duration
		rotates bool
	}{
		{"at once", 0, false},
		{"10 min", 10 * time.Minute, false},
		{"over 10 min", 10*time.Minute + time.Millisecond, true},
		{"a week", 7 * day, true},
		{"clocks that agree to a second", -time.Second, false},
		{"from the future", -time.Hour, true},
	} {
		r.Clock.Advance(time.Minute)
		testkit.Succeeds(t, "beat", r.Relay.WriteHeartbeat(t.Context()))
		epoch, beaten, before := r.Epoch(), r.Clock.Now(), len(r.log("rotate-epoch"))
		r.Stop()
		r.Clock.Advance(tt.away)
		r.Start()
		testkit.Equal(t, tt.name+": rotated", r.Epoch() != epoch, tt.rotates)
		log := r.log("rotate-epoch")
		testkit.Equal(t, tt.name+": line in the log", len(log) > before, tt.rotates)
		if tt.rotates {
			var entry struct{ From, To, Actor, Reason string }
			testkit.Succeeds(t, "decode", json.Unmarshal(log[before].Receipt, &entry))
			if entry.From != epoch || entry.To != r.Epoch() || entry.Actor != "start" || entry.Reason == "" {
				t.Errorf("%s: got %+v in the log; want the two epochs and why", tt.name, entry)
			}
		}
		r.View(func(v store.Reader) error {
			in, err := v.Info()
			testkit.Equal(t, tt.name+": heartbeat", in.Heartbeat, beaten.Add(tt.away))
			return err
		})
		testkit.Equal(t, tt.name+": fresh", r.Relay.Writable(), true)
	}
}

func TestRotateEpoch(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	alpha, beta := r.Enrol("alpha"), r.Enrol("beta")
	it := relaytest.Mail(alpha, beta)
	r.pushed(alpha, it, "accepted")
	was := r.Epoch()
	r.Clock.Advance(time.Hour)
	now, err := r.Relay.RotateEpoch(t.Context(), "operator", "a volume was restored")
	testkit.Succeeds(t, "rotate", err)
	if now == was || now != r.Epoch() {
		t.Errorf("epoch: got %s after %s, stored %s; want a new one, stored", now, was, r.Epoch())
	}
	_, err = relaytest.Pull(t.Context(), r.Relay, r.caller(beta), relay.PullQuery{Epoch: was})
	testkit.Equal(t, "position", *refused(t, "pull in the old epoch", err, relay.Conflict, "EPOCH").At, relay.Position{Epoch: now, Head: 1})
	_, err = r.Relay.Ack(t.Context(), r.caller(beta), was, 1)
	refused(t, "ack in the old epoch", err, relay.Conflict, "EPOCH")
	// Queued items and dedup rows survive, so pushing and pulling again is harmless.
	a := r.accept(alpha, it, r.pushed(alpha, it, "duplicate"))
	testkit.Equal(t, "epoch and at of the duplicate", a.Epoch+a.At, now+wire.FormatTime(t0))
	testkit.Equal(t, "pulled from the start", seqs(r.pull(beta, relay.PullQuery{Epoch: now}).Items), "1:"+it.ID)
	log := r.log("rotate-epoch")
	testkit.Equal(t, "log", len(log), 1)
	testkit.Equal(t, "its time", log[0].At, t0.Add(time.Hour))
	in, err := r.Relay.Info(t.Context(), nil)
	testkit.Succeeds(t, "info", err)
	testkit.Equal(t, "info", in.Epoch, now)
}
