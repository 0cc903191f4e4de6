package merge

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"github.com/agentmbx/agentmbx/relay/store"
)

// holdWithheldItems holds the queued items that store.PolicyWithheld names. Unlike the steps
// that read the replaced store, it also works after that store is lost.
func (m *merger) holdWithheldItems() error {
	var list []store.Policy
	if err := m.tx.Policies(store.PolicyWithheld, "", func(p store.Policy) bool { list = append(list, p); return true }); err != nil {
		return err
	}
	for _, p := range list {
		var copies []store.WithheldCopy
		if err := json.Unmarshal(p.Value, &copies); err != nil {
			return fmt.Errorf("read the policy of %q: %w", p.Subject, err)
		}
		for _, c := range copies {
			id := cmp.Or(c.ItemID, strings.TrimPrefix(p.Subject, store.WithheldPrefix))
			if err := m.holdWithheld(id, c); err != nil {
				return err
			}
		}
	}
	return nil
}

// holdWithheld holds one copy if it is queued. If the store does not know the copy, its sender
// will push it again, so the sender is marked.
func (m *merger) holdWithheld(id string, c store.WithheldCopy) error {
	sender, senderErr := m.tx.CurrentKey(c.Sender)
	target, targetErr := m.tx.CurrentKey(c.Target)
	if err := errors.Join(senderErr, targetErr); err != nil {
		return err
	}
	d, err := m.tx.Dedup(sender, id, target)
	if errors.Is(err, store.ErrNotFound) {
		if _, err := m.tx.Policy(store.PolicyWithheldSender, sender.String()); !errors.Is(err, store.ErrNotFound) {
			return err
		}
		return m.tx.SetPolicy(store.Policy{Kind: store.PolicyWithheldSender, Subject: sender.String(), Value: []byte("true"), ChangedAt: m.opts.At})
	} else if err != nil {
		return err
	}
	it, err := m.tx.Item(target, d.Seq)
	if errors.Is(err, store.ErrNotFound) || err == nil && it.ID != id {
		return nil
	} else if err != nil {
		return err
	}
	if c.Discarded {
		m.result.Discarded++
	} else {
		m.result.Held++
	}
	return m.tx.Hold(target, d.Seq, m.opts.At, store.ActorRestore, c.Reason())
}
