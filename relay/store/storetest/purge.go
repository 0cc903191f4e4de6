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
		withOptional(h, func(tx store.Tx, accounts store.AccountTx) error {
			err := accounts.RemoveEnrolment(a)
			wantErr(h, "removing it again", accounts.RemoveEnrolment(a), store.ErrNotFound)
			_, missing := accounts.NextAccount("")
			wantErr(h, "its account", missing, store.ErrNotFound)
			seq, insertErr := insert(tx, a, Key("s"), "2")
			want(h, "next seq", seq, 2)
			return errors.Join(err, insertErr)
		})
	}},
	{"a revoked enrolment cannot be removed", func(h *Harness) {
		h.putEnrolment(liveEnrolment(Key("a"), "a", ""))
		withOptional(h, func(tx store.Tx, accounts store.AccountTx) error {
			_, err := tx.Revoke(Key("a"), epoch0)
			wantErr(h, "removal", accounts.RemoveEnrolment(Key("a")), store.ErrNotFound)
			return err
		})
	}},
	{"a purge leaves a revoked key", func(h *Harness) {
		a, none := Key("a"), wire.PublicKey{}
		h.putEnrolment(liveEnrolment(a, "a", "acme"))
		h.putEnrolment(liveEnrolment(Key("b"), "b", "other"))
		h.queueItems(a, Key("s"), "1", "2")
		withOptional(h, func(tx store.Tx, accounts store.AccountTx) error {
			err := errors.Join(tx.Hold(a, 1, epoch0, "ann", "why"), accounts.MarkPurging(a, "acme", epoch0))
			account, accountErr := accounts.PurgingAccount()
			keys, keysErr := accounts.PurgingKeys(account, none, 9)
			want(h, "purging keys", keys, []wire.PublicKey{a})
			want(h, "finishing with mail fails", accounts.FinishPurge(a) != nil, true)
			items, itemsErr := accounts.QueueItems(a, 0, 9)
			want(h, "held and queued", []bool{items[0].Held, items[1].Held}, []bool{true, false})
			return errors.Join(err, accountErr, keysErr, itemsErr, tx.Drop(items[0]), tx.Drop(items[1]), accounts.FinishPurge(a))
		})
		h.Reopen()
		withOptional(h, func(tx store.Tx, accounts store.AccountTx) error {
			e, err := tx.Enrolment(a)
			want(h, "enrolment", e, store.Enrolment{Key: a, AuthorizedBy: store.AuthorizedPurged, EnrolledAt: epoch0, RevokedAt: epoch0})
			_, missing := accounts.PurgingAccount()
			wantErr(h, "purging account", missing, store.ErrNotFound)
			account, accountErr := accounts.NextAccount("")
			list, listErr := accounts.AccountEnrolments(account, none, 9)
			want(h, "enrolments left", list, []store.Enrolment{liveEnrolment(Key("b"), "b", "other")})
			return errors.Join(err, accountErr, listErr)
		})
	}},
}
