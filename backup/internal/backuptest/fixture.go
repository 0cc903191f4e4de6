package backuptest

import (
	"bytes"
	"fmt"
	"strings"
	"testing"
	"time"

	"filippo.io/age"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// RelayKey is the key of the test stores.
var RelayKey = Key("relay").Public()

// Day0 is when they are filled.
var Day0 = time.Date(2026, 11, 30, 3, 17, 0, 0, time.UTC)

// OpenFixedStore opens or creates the store in dir, with a clock that is fixed at [Day0].
func OpenFixedStore(t testing.TB, dir string) *sqlite.Store {
	t.Helper()
	return OpenStore(t, dir, RelayKey, testkit.NewClock(Day0).Now)
}

// PutItem queues an item of size bytes.
func PutItem(t testing.TB, s *sqlite.Store, target wire.PublicKey, id string, size int) {
	t.Helper()
	body := bytes.Repeat([]byte(id+" "), size/(len(id)+1)+1)[:size]
	Update(t, s, func(tx store.Tx) error {
		_, err := tx.Insert(store.Item{Target: target, Kind: store.KindEnvelope, ID: id, Sender: Key("alpha").Public(), SenderHost: "alpha",
			Hash: wire.Hash(body), AcceptedAt: Day0, ExpiresAt: Day0.AddDate(0, 0, 14), Wire: body})
		return err
	})
}

// FilledStore returns a store with hosts, keys, mail, a rotation, a revocation and a held item.
func FilledStore(t testing.TB, dir string) *sqlite.Store {
	t.Helper()
	s := OpenFixedStore(t, dir)
	alpha, beta, gamma, old := Key("alpha"), Key("beta"), Key("gamma"), Key("old beta")
	enc, err := wire.GenerateEncKey()
	if err != nil {
		t.Fatal(err)
	}
	pub := enc.Public()
	Update(t, s, func(tx store.Tx) error {
		for name, k := range map[string]wire.PrivateKey{"alpha": alpha, "beta": old, "gamma": gamma} {
			if err := Enrol(tx, k.Public(), name, "owner", Day0); err != nil {
				return err
			}
		}
		list, sig := wire.MakeSenderList(old, []wire.PublicKey{alpha.Public()}, Day0)
		if err := tx.PutSenderList(store.SenderList{Target: old.Public(), Senders: []wire.PublicKey{alpha.Public()}, IAT: Day0, Record: list, Sig: sig}); err != nil {
			return err
		}
		return PublishEncKey(tx, alpha, "alpha", pub, Day0)
	})
	for i := range 40 {
		PutItem(t, s, old.Public(), fmt.Sprintf("item-%02d", i), 200+i*300)
	}
	Update(t, s, func(tx store.Tx) error {
		doc := wire.MakeRotation(old, beta, "beta", pub, Day0)
		if _, err := tx.Rotate(store.Rotation{Old: old.Public(), New: beta.Public(), Name: "beta", Record: doc, At: Day0}); err != nil {
			return err
		}
		if _, err := tx.Revoke(gamma.Public(), Day0); err != nil {
			return err
		}
		if err := tx.AppendLog(Day0, "test", []byte(`{"text":"nothing but a log line"}`)); err != nil {
			return err
		}
		head, err := tx.Head(beta.Public())
		if err != nil {
			return err
		}
		if _, err := tx.AckThrough(beta.Public(), head-20); err != nil {
			return err
		}
		return tx.Hold(beta.Public(), head-3, Day0, "tester", "to look at")
	})
	return s
}

// AddAlerts adds an alert and one alert delivery in each state to s. Each text names its state.
func AddAlerts(t testing.TB, s *sqlite.Store) {
	t.Helper()
	Update(t, s, func(tx store.Tx) error {
		for _, state := range store.DeliveryStates {
			d := store.Delivery{ID: state, Channel: "ops", Kind: "test", Text: strings.Repeat("the text of a "+state+" one ", 500), Alerts: 1, State: state, CreatedAt: Day0}
			switch state {
			case store.DeliveryPending:
				d.NextAt = Day0
			case store.DeliverySending:
				d.StartedAt = Day0
			default:
				d.StartedAt, d.EndedAt = Day0, Day0
			}
			if err := tx.PutDelivery(d); err != nil {
				return err
			}
		}
		return tx.AddAlert(store.Alert{At: Day0, Kind: "test", Text: "the text of a new one"})
	})
}

// NewIdentity generates an age identity.
func NewIdentity(t testing.TB) *age.X25519Identity {
	t.Helper()
	id := testkit.AgeIdentity()
	return id
}
