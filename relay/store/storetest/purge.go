package storetest

import (
	"errors"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

var purgeTests = []subtest{
	{"a removed enrolment keeps its queue and numbers", func(h *Harness) {
		a := Key("a")
		h.putEnrolment(liveEnrolment(a, "a", "acme"))
		h.queueItems(a, Key("s"), "1")
		h.Write(func(tx store.Tx) error {
			err := tx.RemoveEnrolment(a)
			wantErr(h, "removing it again", tx.RemoveEnrolment(a), store.ErrNotFound)
			_, missing := tx.NextAccount("")
			wantErr(h, "its account", missing, store.ErrNotFound)
			seq, insertErr := insert(tx, a, Key("s"), "2")
			want(h, "next seq", seq, 2)
			return errors.Join(err, insertErr)
		})
	}},
	{"a revoked enrolment cannot be removed", func(h *Harness) {
		h.putEnrolment(liveEnrolment(Key("a"), "a", ""))
		h.Write(func(tx store.Tx) error {
			_, err := tx.Revoke(Key("a"), epoch0)
			wantErr(h, "removal", tx.RemoveEnrolment(Key("a")), store.ErrNotFound)
			return err
		})
	}},
	{"a purge leaves a revoked key", func(h *Harness) {
		a, none := Key("a"), wire.PublicKey{}
		h.putEnrolment(liveEnrolment(a, "a", "acme"))
		h.putEnrolment(liveEnrolment(Key("b"), "b", "other"))
		h.queueItems(a, Key("s"), "1", "2")
		h.Write(func(tx store.Tx) error {
			err := errors.Join(tx.Hold(a, 1, epoch0, "ann", "why"), tx.MarkPurging(a, "acme", epoch0))
			account, accountErr := tx.PurgingAccount()
			keys, keysErr := tx.PurgingKeys(account, none, 9)
			want(h, "purging keys", keys, []wire.PublicKey{a})
			want(h, "finishing with mail fails", tx.FinishPurge(a) != nil, true)
			items, itemsErr := tx.QueueItems(a, 0, 9)
			want(h, "held and queued", []bool{items[0].Held, items[1].Held}, []bool{true, false})
			return errors.Join(err, accountErr, keysErr, itemsErr, tx.Drop(items[0]), tx.Drop(items[1]), tx.FinishPurge(a))
		})
		h.Reopen()
		h.Write(func(tx store.Tx) error {
			e, err := tx.Enrolment(a)
			want(h, "enrolment", e, store.Enrolment{Key: a, AuthorizedBy: store.AuthorizedPurged, EnrolledAt: epoch0, RevokedAt: epoch0})
			_, missing := tx.PurgingAccount()
			wantErr(h, "purging account", missing, store.ErrNotFound)
			account, accountErr := tx.NextAccount("")
			list, listErr := tx.AccountEnrolments(account, none, 9)
			want(h, "enrolments left", list, []store.Enrolment{liveEnrolment(Key("b"), "b", "other")})
			return errors.Join(err, accountErr, listErr)
		})
	}},
}
