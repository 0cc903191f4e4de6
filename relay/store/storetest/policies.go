package storetest

import (
	"errors"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
)

var policyTests = []subtest{
	{"policies are listed by kind and by subject until they are removed", func(h *Harness) {
		h.Write(func(tx store.Tx) error {
			for _, p := range []store.Policy{
				{Kind: "quota", Subject: "c", Value: []byte("3")},
				{Kind: "quota", Subject: "a", Value: []byte("1")},
				{Kind: "quota", Subject: "b", Value: []byte("2")},
				{Kind: "block", Subject: "b", Value: []byte("4")},
				{Kind: "quota", Subject: "d", Value: []byte("5")},
				{Kind: "quota", Subject: "c"},
			} {
				p.ChangedAt = epoch0
				if err := tx.SetPolicy(p); err != nil {
					return err
				}
			}
			return nil
		})
		h.Reopen()
		h.Write(func(tx store.Tx) error {
			values := ""
			if err := tx.Policies("quota", "a", func(p store.Policy) bool { values += string(p.Value); return true }); err != nil {
				return err
			}
			want(h, "quotas after a", values, "25")
			_, err := tx.Policy("quota", "c")
			want(h, "a removed policy is not found", errors.Is(err, store.ErrNotFound), true)
			list, err := tx.PoliciesOf("b")
			want(h, "policies of b", list, []store.Policy{
				{Kind: "block", Subject: "b", Value: []byte("4"), ChangedAt: epoch0},
				{Kind: "quota", Subject: "b", Value: []byte("2"), ChangedAt: epoch0},
			})
			return err
		})
	}},
	{"the time of a change increases when the clock goes back", func(h *Harness) {
		h.Write(func(tx store.Tx) error {
			earlier := epoch0.Add(-time.Hour)
			err := errors.Join(
				tx.SetPolicy(store.Policy{Kind: "k", Value: []byte("1"), ChangedAt: epoch0}),
				tx.SetPolicy(store.Policy{Kind: "k", ChangedAt: earlier}),
				tx.SetPolicy(store.Policy{Kind: "k", Value: []byte("2"), ChangedAt: earlier}))
			p, readErr := tx.Policy("k", "")
			want(h, "changed at", p.ChangedAt, epoch0.Add(2*time.Millisecond))
			return errors.Join(err, readErr)
		})
	}},
}
