package service_test

import (
	"context"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/internal/admintest"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// key returns the key of the host with the given label.
var key = admintest.HostKey

// enrol enrols one host per label, with the label as its name.
func (r *rig) enrol(labels ...string) {
	r.T.Helper()
	var hosts []store.Enrolment
	for _, label := range labels {
		hosts = append(hosts, store.Enrolment{Name: label})
	}
	r.AddHosts(hosts...)
}

// put queues an item and returns its reference.
func (r *rig) put(target, id, sender string) (ref relay.ItemRef) {
	r.T.Helper()
	r.Update(func(tx store.Tx) (err error) { ref, err = put(tx, target, id, sender, r.Now()); return err })
	r.refs[id] = ref
	return ref
}

func put(tx store.Tx, target, id, sender string, at time.Time) (relay.ItemRef, error) {
	return putLarge(tx, target, id, sender, at, 0)
}

// putLarge queues an item that is padded with more bytes.
func putLarge(tx store.Tx, target, id, sender string, at time.Time, more int) (relay.ItemRef, error) {
	it := store.Item{Target: key(target), Kind: store.KindEnvelope, ID: id, Sender: key(sender), SenderHost: sender,
		AcceptedAt: at, ExpiresAt: at.Add(14 * 24 * time.Hour), Wire: append([]byte(id), make([]byte, more)...)}
	it.Hash = sha256.Sum256(it.Wire)
	seq, err := tx.Insert(it)
	return relay.ItemRef{Target: it.Target, Seq: seq, ID: id}, err
}

// lister pages through one admin list, with each row as a string.
type lister struct {
	name string
	page func(ctx context.Context, p admin.Paging) (rows []string, next string, examined int64, err error)
}

func listerOf[T any](name string, page func(context.Context, admin.Paging) (admin.Page[T], error), text func(T) string) lister {
	return lister{name, func(ctx context.Context, p admin.Paging) (rows []string, next string, examined int64, err error) {
		got, err := page(ctx, p)
		for _, v := range got.Items {
			rows = append(rows, text(v))
		}
		return rows, got.Next, got.Looked, err
	}}
}

// listers returns a lister for every admin list.
func (r *rig) listers() (all []lister) {
	for _, by := range []store.QueueOrder{store.ByDepth, store.ByBytes, store.ByOldest} {
		all = append(all, listerOf("queues by "+string(by), func(ctx context.Context, p admin.Paging) (admin.Page[admin.Queue], error) {
			return r.Queues(ctx, admin.QueueFilter{Paging: p, Sort: by})
		}, queueText))
	}
	return append(all,
		listerOf("queues of a sender", func(ctx context.Context, p admin.Paging) (admin.Page[admin.Queue], error) {
			return r.Queues(ctx, admin.QueueFilter{Paging: p, Sender: key("sender")})
		}, queueText),
		listerOf("shares", func(ctx context.Context, p admin.Paging) (admin.Page[admin.Share], error) {
			return r.Shares(ctx, admin.ShareFilter{Paging: p, Target: key("hub")})
		}, func(s admin.Share) string { return fmt.Sprintf("%s %d", s.Sender.Name, s.Items) }),
		listerOf("items", func(ctx context.Context, p admin.Paging) (admin.Page[admin.Item], error) {
			return r.Items(ctx, admin.ItemFilter{Paging: p})
		}, itemText),
		listerOf("items of a sender", func(ctx context.Context, p admin.Paging) (admin.Page[admin.Item], error) {
			return r.Items(ctx, admin.ItemFilter{Paging: p, Sender: key("sender")})
		}, itemText),
		listerOf("enrolments", func(ctx context.Context, p admin.Paging) (admin.Page[admin.Enrolment], error) {
			return r.Enrolments(ctx, admin.EnrolmentFilter{Paging: p})
		}, func(e admin.Enrolment) string { return e.Name }),
		listerOf("blocked enrolments", func(ctx context.Context, p admin.Paging) (admin.Page[admin.Enrolment], error) {
			return r.Enrolments(ctx, admin.EnrolmentFilter{Paging: p, State: admin.StateBlocked})
		}, func(e admin.Enrolment) string { return e.Name }),
		listerOf("sender lists", r.SenderLists, func(s admin.SenderList) string { return fmt.Sprintf("%s %d", s.Target.Name, s.Count) }),
		listerOf("denials", func(ctx context.Context, p admin.Paging) (admin.Page[admin.Denial], error) {
			return r.Denials(ctx, admin.DenialFilter{Paging: p})
		}, func(d admin.Denial) string { return fmt.Sprintf("%s %d", d.Reason, d.ID) }),
		listerOf("quarantine", func(ctx context.Context, p admin.Paging) (admin.Page[admin.Quarantined], error) {
			return r.Quarantine(ctx, admin.QuarantineFilter{Paging: p})
		}, func(q admin.Quarantined) string {
			if q.Kind == admin.QuarantineHeld {
				return itemText(*q.Item)
			}
			return fmt.Sprintf("%s refused %d", q.Refusal.Name, q.Refusal.ID)
		}),
		listerOf("deliveries", func(ctx context.Context, p admin.Paging) (admin.Page[admin.Delivery], error) {
			return r.Deliveries(ctx, admin.DeliveryFilter{Paging: p})
		}, deliveryText),
		listerOf("deliveries in review", func(ctx context.Context, p admin.Paging) (admin.Page[admin.Delivery], error) {
			return r.Deliveries(ctx, admin.DeliveryFilter{Paging: p, State: store.DeliveryReview})
		}, deliveryText),
	)
}

func deliveryText(d admin.Delivery) string { return d.ID + " " + d.State }

func queueText(q admin.Queue) string { return fmt.Sprintf("%s %d %d", q.Target.Name, q.Items, q.Bytes) }

func itemText(it admin.Item) string { return fmt.Sprintf("%s at %d", it.ID, it.Seq) }

// readAll returns all rows of a list, calling between after each page but the last.
func (l lister) readAll(t testing.TB, limit int, between func(n int)) (rows []string) {
	t.Helper()
	after := ""
	for n := range 1000 {
		page, next, examined, err := l.page(t.Context(), admin.Paging{After: after, Limit: limit})
		if err != nil {
			t.Fatalf("%s: page %d: %v", l.name, n, err)
		}
		if len(page) > limit || examined > admin.MaxExamined {
			t.Fatalf("%s: got a page of %d with %d examined; want at most %d", l.name, len(page), examined, limit)
		}
		rows = append(rows, page...)
		if after = next; after == "" {
			return rows
		}
		between(n)
	}
	t.Fatalf("%s: no end", l.name)
	return nil
}

// populate adds "stable" rows, and "moving" rows for changeRows to modify.
func (r *rig) populate() {
	r.T.Helper()
	r.enrol("sender", "hub")
	for i := range 9 {
		for _, kind := range []string{"stable", "moving"} {
			host := fmt.Sprintf("%s-%02d", kind, i)
			r.enrol(host)
			r.refusedPush(host, "no such kind")
			r.Update(func(tx store.Tx) error {
				if err := tx.PutSenderList(store.SenderList{Target: key(host), Senders: []wire.PublicKey{key("sender")}, IAT: r.Now(), Record: []byte("{}"), Sig: "s"}); err != nil {
					return err
				}
				if err := tx.AddDenial(store.Denial{HostFP: key(host).Fingerprint(), Reason: host, Source: "operator", AddedAt: r.Now()}); err != nil {
					return err
				}
				if _, err := put(tx, "hub", host+" to hub", host, r.Now()); err != nil {
					return err
				}
				if err := tx.PutDelivery(inReview(host, r.Now())); err != nil {
					return err
				}
				for n := range i/3 + 2 { // three queues per depth, each of 1 or 2 MiB
					more := 0
					if n == 0 {
						more = (1 + i/6) << 20
					}
					ref, err := putLarge(tx, host, fmt.Sprintf("%s/%d", host, n), "sender", r.Now(), more)
					if err != nil {
						return err
					}
					if n == 0 {
						if err := tx.Hold(ref.Target, ref.Seq, r.Now(), "test", "test"); err != nil {
							return err
						}
					}
				}
				return nil
			})
		}
		if i%2 == 0 {
			r.Clock.Advance(time.Second)
		}
	}
}

// inReview returns a delivery that needs review because it may have arrived.
func inReview(id string, at time.Time) store.Delivery {
	return store.Delivery{ID: id, Channel: "ops", To: "somebody", Kind: "backup-failed", Subject: "backup", Text: "the backup failed\ntwice", Alerts: 2,
		State: store.DeliveryReview, CreatedAt: at, StartedAt: at, EndedAt: at, Attempts: 1, Parts: 3, Confirmed: 5, Error: "timeout"}
}

// refusedPush makes host push an item that the relay rejects as malformed.
func (r *rig) refusedPush(host, kind string) {
	r.T.Helper()
	caller := relay.Caller{Enrolment: store.Enrolment{Key: key(host), Name: host}}
	res, err := r.Relay.Push(r.T.Context(), caller, []wire.PushItem{{ID: "refused-1", IDOK: true, Kind: kind, TargetsOK: true}})
	if err != nil || !strings.HasPrefix(res[0].Status, "rejected:") {
		r.T.Fatalf("got %+v, %v; want it refused", res, err)
	}
}

// changeRows adds, removes and reorders "moving" rows.
func (r *rig) changeRows(n int) {
	r.T.Helper()
	r.Clock.Advance(time.Second)
	grows, shrinks := fmt.Sprintf("moving-%02d", n%9), fmt.Sprintf("moving-%02d", (n+4)%9)
	fresh := fmt.Sprintf("moving-new-%03d", n)
	r.enrol(fresh)
	r.Update(func(tx store.Tx) error {
		for i, more := range []int{1 << 20, 0, 0} {
			if _, err := putLarge(tx, grows, fmt.Sprintf("moving %d %d", n, i), "sender", r.Now(), more); err != nil {
				return err
			}
		}
		if _, err := put(tx, fresh, "moving "+fresh, "sender", r.Now()); err != nil {
			return err
		}
		if _, err := put(tx, "hub", "moving to hub "+fresh, fresh, r.Now()); err != nil {
			return err
		}
		if err := tx.PutSenderList(store.SenderList{Target: key(fresh), IAT: r.Now(), Record: []byte("{}"), Sig: "s"}); err != nil {
			return err
		}
		head, err := tx.Head(key(shrinks))
		if err != nil {
			return err
		}
		if _, err := tx.AckThrough(key(shrinks), head); err != nil {
			return err
		}
		var held []store.HeldItem
		var denials []store.Denial
		if err := tx.Quarantine(nil, func(h store.HeldItem) bool { held = append(held, h); return true }); err != nil {
			return err
		}
		for _, h := range held {
			if strings.HasPrefix(h.ID, shrinks) {
				if err := tx.Drop(h.Item); err != nil {
					return err
				}
			}
		}
		if err := tx.Denials("", 0, func(d store.Denial) bool { denials = append(denials, d); return true }); err != nil {
			return err
		}
		for _, d := range denials {
			if d.Reason == shrinks {
				if err := tx.RemoveDenial(d.ID); err != nil {
					return err
				}
			}
		}
		if err := tx.PutDelivery(inReview(fresh, r.Now())); err != nil {
			return err
		}
		if d, err := tx.Delivery(shrinks); err == nil {
			d.State = store.DeliveryDiscarded
			if err := tx.PutDelivery(d); err != nil {
				return err
			}
		}
		ref, err := put(tx, grows, fmt.Sprintf("moving held %d", n), "sender", r.Now())
		if err != nil {
			return err
		}
		if err := tx.Hold(ref.Target, ref.Seq, r.Now(), "test", "test"); err != nil {
			return err
		}
		return tx.AddDenial(store.Denial{HostFP: key(grows).Fingerprint(), Reason: grows, Source: "operator", AddedAt: r.Now()})
	})
	r.refusedPush(fresh, "no such kind")
}

// stable returns the rows that changeRows leaves alone.
func stable(rows []string) []string {
	return slices.DeleteFunc(slices.Clone(rows), func(s string) bool { return !strings.HasPrefix(s, "stable") })
}

var firstPage = admin.Paging{Limit: 100}

// newPopulatedRig returns a rig with a few hosts and items that the filters can distinguish.
func newPopulatedRig(t *testing.T) *rig {
	r := newRig(t)
	r.AddHosts([]store.Enrolment{
		{Name: "Alpha", Account: "acme", Org: "North", OwnerFP: "owner"}, {Name: "beta", Account: "acme"},
		{Name: "gamma", Account: "Zeta"}, {Name: "delta"}, {Name: "alpha2"}, {Name: "ALPHA", Key: key("alpha gone")},
	}...)
	r.Update(func(tx store.Tx) error {
		_, err := tx.Revoke(key("alpha gone"), r.Now())
		return err
	})
	for i := range 4 {
		r.put("beta", fmt.Sprint("b", i), "Alpha")
		r.Clock.Advance(time.Second)
	}
	r.put("gamma", "g0", "Alpha")
	r.put("gamma", "g1", "beta")
	r.put("gamma", "g2", "a stranger")
	return r
}
