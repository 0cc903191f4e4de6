package sqlite

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/storetest"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// faultCase is one run of an operation. Each has its own keys and item IDs, so that many can
// share a store and still run the same statements.
type faultCase struct{ n int }

func (c faultCase) key(label string) wire.PublicKey { return storetest.Key(c.tag(label)) }
func (c faultCase) tag(label string) string         { return fmt.Sprintf("%s-case%d", label, c.n) }

// id returns an item ID that starts like a ULID, with a timestamp that only this case uses.
func (c faultCase) id(label string) string { return fmt.Sprintf("%010d-%s", c.n, label) }

func (c faultCase) item(target, sender, id string) store.Item {
	w := []byte("wire of " + id)
	return store.Item{Target: c.key(target), Sender: c.key(sender), ID: c.id(id), Kind: store.KindEnvelope, SenderHost: "box",
		Hash: sha256.Sum256(w), Size: int64(len(w)), AcceptedAt: faultTime, ExpiresAt: faultTime.Add(time.Hour), Wire: w}
}

var faultTime = time.Date(2026, 10, 2, 12, 0, 0, 0, time.UTC)

func (c faultCase) host(label, account string) store.Enrolment {
	return store.Enrolment{Key: c.key(label), Name: c.tag(label), Account: account, AuthorizedBy: "jwks", EnrolledAt: faultTime}
}

func (c faultCase) delivery(id, state string) store.Delivery {
	d := store.Delivery{ID: c.tag(id), Channel: c.tag("ops"), Kind: "kind", Text: "text", Alerts: 1, State: state, CreatedAt: faultTime}
	switch state {
	case store.DeliveryPending:
		d.NextAt = faultTime
	case store.DeliverySending:
		d.StartedAt = faultTime
	default:
		d.StartedAt, d.EndedAt = faultTime, faultTime
	}
	return d
}

// seed writes the state before an operation: a host with queued and held mail and a sender
// list, another process's job run and a state row.
func (c faultCase) seed(tx store.Tx) error {
	if err := errors.Join(tx.PutEnrolment(c.host("t", c.tag("acme"))), tx.PutEnrolment(c.host("s", ""))); err != nil {
		return err
	}
	for _, id := range []string{"seed-1", "seed-2", "seed-3"} {
		if _, err := tx.Insert(c.item("t", "s", id)); err != nil {
			return err
		}
	}
	if _, err := tx.Insert(c.item("n", "s", "seed-2")); err != nil { // the key to rotate to already has this item
		return err
	}
	seq, err := tx.Insert(c.item("t", "s", "seed-4"))
	if err == nil {
		err = tx.Hold(c.key("t"), seq, faultTime, "operator", "reason")
	}
	_, err2 := tx.StartRun(store.Run{Job: c.tag("job"), Holder: "before", StartedAt: faultTime})
	_, err3 := tx.AckThrough(c.key("t"), 1)
	return errors.Join(err, err2, err3, tx.SetState(c.tag("state"), []byte("1")), tx.PutSenderList(store.SenderList{Target: c.key("t"), Senders: []wire.PublicKey{c.key("s")},
		IAT: faultTime, Record: []byte("{}")}))
}

// otherCaller returns a push to the operation's queue, following a rotation if there was one.
func (c faultCase) otherCaller(id string) func(store.Tx) error {
	return func(tx store.Tx) error {
		e, err := tx.Enrolment(c.key("t"))
		if err != nil {
			return err
		}
		if !e.Live() {
			return push(tx, c.item("n", "s", id))
		}
		return push(tx, c.item("t", "s", id))
	}
}

// describeStore describes the case's rows without its tags, so that cases can be compared.
func (c faultCase) describeStore(t *testing.T, s *Store) string {
	t.Helper()
	sc := storetest.Scope{Hosts: map[string]wire.PublicKey{}, Accounts: []string{c.tag("acme"), c.tag("zeta")},
		Ops: []string{c.tag("op")}, Jobs: []string{c.tag("job")}, States: []string{c.tag("state"), c.tag("state 2")}, Denied: []string{c.tag("fp")},
		Clients: []string{c.tag("client")}, DenyLists: []string{c.tag("jti"), c.tag("jti 2")}, Sources: []string{c.tag("issuer")},
		Channels: []string{c.tag("ops")}}
	for _, l := range []string{"seed-1", "seed-2", "seed-3", "seed-4", "mate-1", "mate-2", "op-1", "op-2"} {
		sc.Items = append(sc.Items, c.id(l))
	}
	for _, l := range []string{"t", "s", "n"} {
		sc.Hosts[l] = c.key(l)
		sc.Names = append(sc.Names, c.tag(l))
	}
	var text string
	if err := s.View(context.Background(), func(r store.Reader) (err error) {
		in, err := r.Info()
		if err != nil {
			return err
		}
		text, err = storetest.Facts(r, sc)
		text += fmt.Sprintf("epoch is the case's: %v\n", in.Epoch == c.tag("epoch"))
		return err
	}); err != nil {
		t.Fatalf("facts: %v", err)
	}
	return strings.NewReplacer(c.tag(""), "", c.id(""), "").Replace(text)
}

var faultOps = []struct {
	name  string
	run   func(c faultCase, tx store.Tx) error
	fails bool
}{
	{"insert a batch", func(c faultCase, tx store.Tx) error {
		return errors.Join(push(tx, c.item("t", "s", "op-1")), push(tx, c.item("n", "t", "op-2")))
	}, false},
	{"ack", func(c faultCase, tx store.Tx) error {
		_, err := tx.AckThrough(c.key("t"), 2)
		return err
	}, false},
	{"rotate", func(c faultCase, tx store.Tx) error {
		_, err := tx.Rotate(store.Rotation{Old: c.key("t"), New: c.key("n"), Name: c.tag("t"), Record: []byte("{}"), At: faultTime})
		return err
	}, false},
	{"enrol into another account", func(c faultCase, tx store.Tx) error { return tx.PutEnrolment(c.host("t", c.tag("zeta"))) }, false},
	{"replace a list", func(c faultCase, tx store.Tx) error {
		return tx.PutSenderList(store.SenderList{Target: c.key("t"), Senders: []wire.PublicKey{c.key("n")}, IAT: faultTime, Record: []byte("{}")})
	}, false},
	{"sweep", func(c faultCase, tx store.Tx) error {
		it := c.item("t", "s", "seed-2")
		it.Seq, it.Wire = 2, nil
		if err := ignoreNotFound(tx.Drop(it)); err != nil {
			return err
		}
		notice := c.item("s", "t", "op-1")
		notice.Kind = store.KindExpired
		return push(tx, notice)
	}, false},
	{"forget", func(c faultCase, tx store.Tx) error {
		_, err := tx.Forget([]store.DedupKey{{Sender: c.key("s"), ItemID: c.id("seed-1"), Target: c.key("t")}}, faultTime.Add(time.Hour))
		return err
	}, false},
	{"log, epoch and revoke", func(c faultCase, tx store.Tx) error {
		_, err := tx.Revoke(c.key("s"), faultTime)
		return errors.Join(err, tx.SetEpoch(c.tag("epoch")), tx.AppendLog(faultTime, c.tag("op"), []byte("{}")))
	}, false},
	{"enrol a new host and publish its keys", func(c faultCase, tx store.Tx) error {
		return errors.Join(tx.PutEnrolment(c.host("fresh", c.tag("acme"))),
			tx.PutEncKey(c.key("fresh"), c.tag("fresh"), store.EncKey{EncPub: "k", Sig: "s", At: faultTime}),
			tx.PutEncAd(c.key("fresh"), store.EncAd{Record: []byte("{}"), Sig: "s", At: faultTime}))
	}, false},
	{"deny and set the heartbeat", func(c faultCase, tx store.Tx) error {
		return errors.Join(tx.AddDenial(store.Denial{HostFP: c.tag("fp"), Reason: "r", Source: "test", AddedAt: faultTime}),
			tx.SetHeartbeat(faultTime.Add(time.Second)))
	}, false},
	{"hold", func(c faultCase, tx store.Tx) error {
		return ignoreNotFound(tx.Hold(c.key("t"), 3, faultTime, "operator", "reason"))
	}, false},
	{"release", func(c faultCase, tx store.Tx) error {
		_, err := tx.Release(c.key("t"), 4)
		return ignoreNotFound(err)
	}, false},
	{"hold, list, release and list again", func(c faultCase, tx store.Tx) error {
		list := func() error {
			_, err := tx.Queue(c.key("t"))
			return errors.Join(err, tx.Queues(store.ByOldest, nil, func(store.Queue) bool { return false }))
		}
		if err := tx.Hold(c.key("t"), 2, faultTime, "operator", "reason"); err != nil {
			return ignoreNotFound(err)
		}
		err := list()
		_, err2 := tx.Release(c.key("t"), 2)
		return errors.Join(err, err2, list())
	}, false},
	{"a closure that fails after it listed", func(c faultCase, tx store.Tx) error {
		_, err := tx.Release(c.key("t"), 4)
		err2 := tx.Shares(c.key("t"), wire.PublicKey{}, func(wire.PublicKey, store.Usage) bool { return true })
		_, err3 := tx.AckThrough(c.key("t"), 2)
		_, err4 := tx.Queue(c.key("t"))
		return errors.Join(errOwn, ignoreNotFound(err), err2, err3, err4)
	}, true},
	{"set last-seen times and remove a denial", func(c faultCase, tx store.Tx) error {
		last := int64(0)
		err := errors.Join(tx.SetSeen(c.key("t"), faultTime), tx.SetSeen(c.key("s"), faultTime.Add(time.Hour)),
			tx.AddDenial(store.Denial{HostFP: c.tag("fp"), Reason: "r", Source: "test", AddedAt: faultTime}),
			tx.AddDenial(store.Denial{HostFP: c.tag("fp"), Reason: "r 2", Source: "test", AddedAt: faultTime}),
			tx.Denials(c.tag("fp"), 0, func(d store.Denial) bool { last = d.ID; return false }))
		return errors.Join(err, tx.RemoveDenial(last))
	}, false},
	{"replace an expired deny list", func(c faultCase, tx store.Tx) error {
		l := store.DenyList{ID: c.tag("jti"), Source: c.tag("issuer"), IAT: faultTime, Expires: faultTime}
		err := tx.PutDenyList(l)
		l.ID, l.IAT = c.tag("jti 2"), faultTime.Add(time.Second)
		err2 := tx.PutDenyList(l)
		_, err3 := tx.ForgetDenyLists(faultTime.Add(time.Second))
		return errors.Join(err, err2, err3, tx.AddDenial(store.Denial{HostFP: c.tag("fp"), ClientID: c.tag("client"), Reason: "r", Source: "issuer", AddedAt: faultTime}))
	}, false},
	{"prune denials", func(c faultCase, tx store.Tx) error {
		d := store.Denial{ClientID: c.tag("client"), Reason: "over", Source: "issuer", AddedAt: faultTime, Until: faultTime}
		err := tx.AddDenial(d)
		d.Reason, d.Until = "in force", faultTime.Add(time.Hour)
		err2 := tx.AddDenial(d)
		_, err3 := tx.PruneDenials(faultTime.Add(time.Second), faultTime.Add(time.Second), 1000)
		return errors.Join(err, err2, err3)
	}, false},
	{"begin a session and find it", func(c faultCase, tx store.Tx) error {
		e := c.host("t", c.tag("acme"))
		e.ClientID, e.SessionEnds = c.tag("client"), faultTime.Add(time.Minute)
		err := tx.PutEnrolment(e)
		_, err2 := tx.ByClientID(e.ClientID, 9)
		return errors.Join(err, err2)
	}, false},
	{"add an alert and route the previous one", func(c faultCase, tx store.Tx) error {
		err := tx.AddAlert(store.Alert{At: faultTime, Kind: "kind", Subject: c.tag("ops"), Text: "new"})
		list, err2 := tx.Alerts(1)
		if err := errors.Join(err, err2); err != nil {
			return err
		}
		return errors.Join(tx.DropAlerts([]int64{list[0].ID}), tx.PutDelivery(c.delivery("op-1", store.DeliveryPending)))
	}, false},
	{"send a delivery and prune it", func(c faultCase, tx store.Tx) error {
		err := errors.Join(tx.PutDelivery(c.delivery("op-1", store.DeliverySending)), tx.PutDelivery(c.delivery("op-1", store.DeliveryDelivered)),
			tx.PutDelivery(c.delivery("op-2", store.DeliveryReview)))
		_, err2 := tx.PruneDeliveries(faultTime.Add(time.Second), 1000)
		return errors.Join(err, err2)
	}, false},
	{"a closure that fails after adding an alert", func(c faultCase, tx store.Tx) error {
		return errors.Join(errOwn, push(tx, c.item("t", "s", "op-1")), tx.AddAlert(store.Alert{At: faultTime, Kind: "kind", Subject: c.tag("ops"), Text: "new"}))
	}, true},
	{"add events and claim them with earlier ones", func(c faultCase, tx store.Tx) error {
		e := eventOf(c.tag("op-1"), faultTime)
		e.Aggregate = c.tag("ops")
		if _, err := tx.EvidenceOf(e.EventID); err == nil { // the first attempt was committed
			return nil
		}
		if err := errors.Join(tx.AddEvidence(event(c.tag("ops"), faultTime)), tx.AddEvidence(e)); err != nil {
			return err
		}
		due, err := tx.DueEvidence(faultTime, 1000)
		for _, e := range due {
			if e.Aggregate == c.tag("ops") {
				err = errors.Join(err, tx.MoveEvidence(withState(e, store.EvidenceInFlight, faultTime)))
			}
		}
		return err
	}, false},
	{"deliver and prune one event, and poison another", func(c faultCase, tx store.Tx) error {
		for _, state := range []string{store.EvidenceDelivered, store.EvidencePoison} {
			if err := tx.AddEvidence(event(c.tag("ops"), faultTime)); err != nil {
				return err
			}
			due, err := tx.DueEvidence(faultTime, 1)
			if err != nil {
				return err
			}
			if err := tx.MoveEvidence(withState(due[0], state, faultTime)); err != nil {
				return err
			}
		}
		_, err := tx.PruneEvidence(faultTime.Add(time.Second), 1000)
		return err
	}, false},
	{"a closure that fails after adding an event", func(c faultCase, tx store.Tx) error {
		return errors.Join(errOwn, push(tx, c.item("t", "s", "op-1")), tx.AddEvidence(event(c.tag("ops"), faultTime)))
	}, true},
	{"drop a held item", func(c faultCase, tx store.Tx) error {
		it := c.item("t", "s", "seed-4")
		it.Seq, it.Held = 4, true
		return ignoreNotFound(tx.Drop(it))
	}, false},
	{"start a run after an unfinished one", func(c faultCase, tx store.Tx) error {
		_, err := tx.StartRun(store.Run{Job: c.tag("job"), Holder: "after", StartedAt: faultTime.Add(time.Second)})
		if errors.Is(err, store.ErrRunning) { // the first attempt was committed
			return nil
		}
		return err
	}, false},
	{"finish a run", func(c faultCase, tx store.Tx) error {
		r, err := tx.LastRun(c.tag("job"), "")
		if err != nil {
			return ignoreNotFound(err)
		}
		r.FinishedAt, r.Outcome, r.Detail = faultTime.Add(time.Second), store.OutcomeFailed, "detail"
		return tx.FinishRun(r, 0)
	}, false},
	{"replace a state and forget it", func(c faultCase, tx store.Tx) error {
		return errors.Join(tx.SetState(c.tag("state"), []byte("2")), tx.SetState(c.tag("state 2"), []byte("3")), tx.SetState(c.tag("state"), nil))
	}, false},
	{"totals midway", func(c faultCase, tx store.Tx) error {
		if err := push(tx, c.item("t", "s", "op-1")); err != nil {
			return err
		}
		if _, err := tx.Totals(); err != nil {
			return err
		}
		return push(tx, c.item("n", "t", "op-2"))
	}, false},
	{"a closure that fails", func(c faultCase, tx store.Tx) error {
		if err := push(tx, c.item("t", "s", "op-1")); err != nil {
			return err
		}
		_, err := tx.Totals()
		return errors.Join(errOwn, err)
	}, true},
	{"insert an ID that another sender has used", func(c faultCase, tx store.Tx) error {
		return push(tx, c.item("s", "t", "seed-3"))
	}, false},
}

// ignoreNotFound ignores ErrNotFound, which a retry gets if the first attempt removed the row.
func ignoreNotFound(err error) error {
	if errors.Is(err, store.ErrNotFound) {
		return nil
	}
	return err
}

var errOwn = errors.New("the closure's own error")
