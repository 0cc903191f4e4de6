package sqlite

import (
	"encoding/json"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/revocation"
	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/rekey"
	"github.com/agentmbx/agentmbx/relay/store/storetest"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func mustKey(t *testing.T) wire.PrivateKey {
	t.Helper()
	k, err := wire.GenerateKey()
	if err != nil {
		t.Fatal(err)
	}
	return k
}

// A rekey preserves mail, seqs and hosts. Every queued or held notice verifies with only
// the new key, and no sender gets a notice twice.
func TestRekey(t *testing.T) {
	t.Parallel()
	old, next := mustKey(t), mustKey(t)
	o := testOptions(t.TempDir())
	o.Key = old.Public()
	s := mustOpen(t, o)
	defer checkedClose(t, s)
	at := time.Date(2026, 12, 1, 10, 0, 0, 0, time.UTC)
	host, other := storetest.Key("host"), storetest.Key("other")
	notice := func(id string) store.Item {
		sign := wire.MakeExpiryNotice
		if id == "queued" {
			sign = wire.MakeDiscardNotice
		}
		id, body := sign(old, id, other, at, at.Add(time.Hour))
		return store.Item{Target: host, Kind: store.KindExpired, ID: id, Sender: old.Public(), Hash: wire.Hash(body), Size: int64(len(body)),
			AcceptedAt: at, ExpiresAt: at.Add(1000 * time.Hour), Wire: body}
	}
	broken := notice("broken")
	broken.Wire = []byte("no notice at all")
	broken.Hash, broken.Size = wire.Hash(broken.Wire), int64(len(broken.Wire))
	seqs := map[string]int64{}
	var before store.Info
	if err := s.Update(t.Context(), func(tx store.Tx) (err error) {
		if before, err = tx.Info(); err != nil {
			return err
		}
		if err := tx.PutEnrolment(store.Enrolment{Key: host, Name: "host", Account: "acme", AuthorizedBy: "test", EnrolledAt: at}); err != nil {
			return err
		}
		for _, it := range []store.Item{notice("taken"), notice("queued"), notice("held"), broken, storetest.Mail(host, other, "mail", 500)} {
			if seqs[it.ID], err = tx.Insert(it); err != nil {
				return err
			}
			if it.ID == notice("taken").ID {
				if _, err := tx.AckThrough(host, seqs[it.ID]); err != nil {
					return err
				}
			}
		}
		return tx.Hold(host, seqs[notice("held").ID], at, "operator", "reason")
	}); err != nil {
		t.Fatal(err)
	}
	if _, err := s.Rekey(t.Context(), next.Public(), next, at, "test", "", nil); !errors.Is(err, store.ErrOtherKey) {
		t.Errorf("from another key: got %v; want ErrOtherKey", err)
	}
	result, err := s.Rekey(t.Context(), old.Public(), next, at.Add(time.Minute), "test", "the key was lost", nil)
	if err != nil {
		t.Fatal(err)
	}
	if result.Notices != 2 || result.NoticesLeft != 1 || result.From != old.Public().Fingerprint() || result.To != next.Public().Fingerprint() ||
		result.FromEpoch != before.Epoch || result.Epoch == before.Epoch {
		t.Errorf("got %+v", result)
	}
	if err := s.View(t.Context(), func(r store.Reader) error {
		in, err := r.Info()
		if err != nil || in.RelayKey != next.Public() || in.Epoch != result.Epoch || !in.Heartbeat.Equal(at.Add(time.Minute)) {
			t.Errorf("info: got %+v, %v", in, err)
		}
		var items []store.Item
		if err := r.Page(host, 0, 100, func(it store.Item) bool { items = append(items, it); return true }); err != nil {
			return err
		}
		if err := r.Held(func(h store.HeldItem) bool { items = append(items, h.Item); return true }); err != nil {
			return err
		}
		if len(items) != 4 {
			t.Fatalf("got %d items; want 4", len(items))
		}
		for _, it := range items {
			if it.Seq != seqs[it.ID] || it.Hash != wire.Hash(it.Wire) {
				t.Errorf("%s: got seq %d; want %d, and the hash of its wire", it.ID, it.Seq, seqs[it.ID])
			}
			n, err := wire.ParseExpiryNotice(it.Wire, next.Public())
			if it.ID == notice("queued").ID || it.ID == notice("held").ID {
				if err != nil || n.ID() != it.ID || n.Discarded != (n.ItemID == "queued") || !n.AcceptedAt.Equal(at) || !n.ExpiredAt.Equal(at.Add(time.Hour)) {
					t.Errorf("%s: got %+v, %v; want the same notice by the new key", it.ID, n, err)
				}
			}
			if it.Kind == store.KindExpired && it.Sender != next.Public() {
				t.Errorf("%s: its sender is %s; want the relay's new key", it.ID, it.Sender)
			}
		}
		for _, id := range []string{"taken", "queued", "held"} {
			if _, err := r.Dedup(next.Public(), notice(id).ID, host); err != nil {
				t.Errorf("what is remembered of %s: %v", id, err)
			}
		}
		u, err := r.ShareUsage(host, old.Public())
		if err != nil || u != (store.Usage{}) {
			t.Errorf("the old key's share: got %+v, %v; want none", u, err)
		}
		log, err := r.Log("rekey", 0, 2)
		if err != nil || len(log) != 1 {
			t.Fatalf("log: got %v, %v", log, err)
		}
		var logged revocation.Rekey
		if err := json.Unmarshal(log[0].Receipt, &logged); err != nil || logged != result {
			t.Errorf("log: got %+v, %v; want %+v", logged, err, result)
		}
		want := fmt.Sprintf("the relay key was changed to %s, with new epoch %s, by test: the key was lost; each host stops using the relay until its owner confirms the key", result.To, result.Epoch)
		if reported, err := r.Alerts(9); err != nil || len(reported) != 1 || reported[0].Kind != "epoch-rotated" || reported[0].Text != want || !reported[0].At.Equal(result.At) {
			t.Errorf("alerts: got %+v, %v; want one: %s", reported, err, want)
		}
		return nil
	}); err != nil {
		t.Fatal(err)
	}
}

// TestRekeyOfManyNotices signs more notices than fit in one batch.
func TestRekeyOfManyNotices(t *testing.T) {
	t.Parallel()
	old, next := mustKey(t), mustKey(t)
	o := testOptions(t.TempDir())
	o.Key = old.Public()
	s := mustOpen(t, o)
	defer checkedClose(t, s)
	targets := []wire.PublicKey{storetest.Key("one"), storetest.Key("two")}
	if err := s.Update(t.Context(), func(tx store.Tx) error {
		for n := range rekey.BatchSize {
			for _, target := range targets {
				id, body := wire.MakeExpiryNotice(old, fmt.Sprint("m", n), storetest.Key("three"), early, late)
				if _, err := tx.Insert(store.Item{Target: target, Kind: store.KindExpired, ID: id, Sender: old.Public(), Hash: wire.Hash(body),
					Size: int64(len(body)), AcceptedAt: early, ExpiresAt: restoreTime, Wire: body}); err != nil {
					return err
				}
			}
		}
		return nil
	}); err != nil {
		t.Fatal(err)
	}
	result, err := s.Rekey(t.Context(), old.Public(), next, late, "test", "", nil)
	if want := int64(2 * rekey.BatchSize); err != nil || result.Notices != want || result.NoticesLeft != 0 {
		t.Errorf("got %+v, %v; want %d signed again", result, err, want)
	}
	mustView(t, s, func(r store.Reader) error {
		for _, target := range targets {
			if u, err := r.ShareUsage(target, next.Public()); err != nil || u.Items != rekey.BatchSize {
				t.Errorf("got %+v, %v; want all of them by the new key", u, err)
			}
		}
		return nil
	})
}
