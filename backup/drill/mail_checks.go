package drill

import (
	"context"
	"errors"
	"fmt"

	"github.com/agentmbx/agentmbx/relay/client"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// checkPush sends the test mail, then resends it as hosts do after a restore. The relay
// must report duplicates with their original sequence numbers.
func (d *drill) checkPush(ctx context.Context) error {
	if err := d.composeMail(); err != nil {
		return err
	}
	last := map[*testHost]int64{}
	if err := d.sendMessages(ctx, d.mail, func(m *testMessage, res client.PushResult) (err error) {
		if res.Status != "accepted" {
			return fmt.Errorf("push of %s from %s to %s returned %q", m.item.Kind, m.from.caller.Host, m.to.caller.Host, res.Status)
		}
		if m.seq, err = d.verifyAccept(m, res); err == nil && m.seq <= last[m.to] {
			err = fmt.Errorf("%s was assigned seq %d out of order, after %d", m.item.ID, m.seq, last[m.to])
		}
		last[m.to] = m.seq
		return err
	}); err != nil {
		return err
	}
	d.passCheck("push", "%s accepted, each with a signed accept statement", display.Plural(len(d.mail), "item"))

	unlisted, err := d.newMessage(d.hosts[2], d.hosts[1], "from a host that is not on the list")
	if err != nil {
		return err
	}
	if err := d.sendMessages(ctx, []*testMessage{unlisted}, func(_ *testMessage, res client.PushResult) error {
		if res.Status != "rejected:sender not accepted by target" {
			return fmt.Errorf("a push from outside the sender list returned %q, expected a rejection", res.Status)
		}
		return nil
	}); err != nil {
		return err
	}
	d.passCheck("sender list", "a push from outside the target's list is refused")
	return d.checkDuplicates(ctx, "push again")
}

// checkDuplicates resends the test mail and expects only duplicates.
func (d *drill) checkDuplicates(ctx context.Context, check string) error {
	if err := d.sendMessages(ctx, d.mail, func(m *testMessage, res client.PushResult) error {
		if res.Status != "duplicate" {
			return fmt.Errorf("second push of %s returned %q, expected a duplicate", m.item.ID, res.Status)
		}
		seq, err := d.verifyAccept(m, res)
		if err == nil && seq != m.seq {
			err = fmt.Errorf("second push of %s returned seq %d, expected %d", m.item.ID, seq, m.seq)
		}
		return err
	}); err != nil {
		return d.failUnlessCancelled(ctx, check, err)
	}
	d.passCheck(check, "%d of %s recognised as duplicates, with their original sequence numbers", len(d.mail), display.Plural(len(d.mail), "item"))
	return nil
}

// failUnlessCancelled records err as a failure of the named check. If ctx has ended, it
// returns err instead.
func (d *drill) failUnlessCancelled(ctx context.Context, check string, err error) error {
	if ctx.Err() != nil {
		return err
	}
	return d.failCheck(check, "%v", err)
}

// checkPull pulls each test host's queue twice from the start, as a host does after a restore.
func (d *drill) checkPull(ctx context.Context) error {
	if err := d.pullAll(ctx); err != nil {
		return err
	}
	d.passCheck("pull", "%d of %s received unchanged, without duplicates", len(d.mail), display.Plural(len(d.mail), "item"))
	if err := d.pullAll(ctx); err != nil {
		return d.failUnlessCancelled(ctx, "pull again", err)
	}
	d.passCheck("pull again", "a second pull from the start returns the same items")
	return nil
}

func (d *drill) pullAll(ctx context.Context) error {
	for _, h := range d.hosts {
		items, err := d.pullQueue(ctx, h)
		if err != nil {
			return err
		}
		want := map[string]*testMessage{}
		for _, m := range d.mail {
			if m.to == h {
				want[m.item.ID] = m
			}
		}
		for _, it := range items {
			m := want[it.ID]
			if m == nil {
				return fmt.Errorf("%s received %s, which is a duplicate or was not sent to it", h.caller.Host, it.ID)
			}
			delete(want, it.ID)
			if err := m.checkPulled(it); err != nil {
				return err
			}
		}
		if len(want) > 0 {
			return fmt.Errorf("%d of %s for %s did not arrive", len(want), display.Plural(len(want)+len(items), "item"), h.caller.Host)
		}
	}
	return nil
}

// checkPulled compares a pulled item with the message that was sent.
func (m *testMessage) checkPulled(it client.PulledItem) error {
	switch {
	case it.Seq != m.seq || it.Kind != m.item.Kind || it.Sender != m.from.publicKey().String():
		return fmt.Errorf("%s arrived as %s %d from %s, expected %s %d from %s", it.ID, it.Kind, it.Seq, it.Sender, m.item.Kind, m.seq, m.from.publicKey())
	case !it.WireOK || wire.Hash(it.Wire) != wire.Hash(m.item.Wire):
		return fmt.Errorf("%s arrived with changed bytes", it.ID)
	case m.text == "":
		return nil
	}
	body, err := wire.Open(it.Wire, m.to.encKey)
	if err == nil && string(body) != m.text {
		err = errors.New("the body differs from the one sent")
	}
	if err != nil {
		return fmt.Errorf("decrypt %s as its recipient: %w", it.ID, err)
	}
	return nil
}

// checkAck acknowledges each test host's queue, and checks that resending the mail does not
// deliver it again.
func (d *drill) checkAck(ctx context.Context) error {
	for _, h := range d.hosts {
		through, n := int64(0), int64(0)
		for _, m := range d.mail {
			if m.to == h {
				through, n = max(through, m.seq), n+1
			}
		}
		a, err := d.client.Ack(ctx, h.caller, d.restored.To, through)
		if err != nil {
			return err
		}
		if a.AckedThrough != through || a.Deleted != n {
			return fmt.Errorf("%s acknowledged %s through seq %d, but the relay reported %d through %d", h.caller.Host, display.Plural(n, "item"), through, a.Deleted, a.AckedThrough)
		}
	}
	if err := d.checkQueuesEmpty(ctx); err != nil {
		return err
	}
	d.passCheck("ack", "%s acknowledged, and the queues are empty", display.Plural(len(d.mail), "item"))
	if err := d.checkDuplicates(ctx, "push after ack"); err != nil {
		return err
	}
	if err := d.checkQueuesEmpty(ctx); err != nil {
		return d.failUnlessCancelled(ctx, "not again", err)
	}
	d.passCheck("not again", "acknowledged items are not delivered again")
	return nil
}

func (d *drill) checkQueuesEmpty(ctx context.Context) error {
	for _, h := range d.hosts {
		items, err := d.pullQueue(ctx, h)
		if err != nil {
			return err
		}
		if len(items) > 0 {
			return fmt.Errorf("%s for %s after it acknowledged everything", display.PluralOf(len(items), "item is still queued", "items are still queued"), h.caller.Host)
		}
	}
	return nil
}

// checkStaleEpoch checks that the relay rejects a pull and an ack that use the backup's epoch.
func (d *drill) checkStaleEpoch(ctx context.Context) error {
	h, old := d.hosts[0], d.report.Info.Epoch
	_, err := d.client.Pull(ctx, h.caller, client.PageQuery{Limit: 1, Epoch: old})
	if err := d.requireEpochConflict("pull", err); err != nil {
		return err
	}
	_, err = d.client.Ack(ctx, h.caller, old, 0)
	if err := d.requireEpochConflict("ack", err); err != nil {
		return err
	}
	d.passCheck("stale epoch", "a host that uses the backup's epoch receives the new one")
	return nil
}

// checkSequence checks that no queue would reuse a sequence number. For real hosts it
// inserts an item and rolls the transaction back.
func (d *drill) checkSequence(ctx context.Context) error {
	m, err := d.newMessage(d.hosts[0], d.hosts[1], "one more")
	if err != nil {
		return err
	}
	before := int64(0)
	for _, sent := range d.mail {
		if sent.to == m.to {
			before = max(before, sent.seq)
		}
	}
	if err := d.sendMessages(ctx, []*testMessage{m}, func(m *testMessage, res client.PushResult) (err error) {
		m.seq, err = d.verifyAccept(m, res)
		if err == nil && m.seq <= before {
			err = fmt.Errorf("a new item has seq %d, expected more than %d", m.seq, before)
		}
		return err
	}); err != nil {
		return err
	}
	if err := d.checkRealSequences(ctx); err != nil {
		return err
	}
	if m.seq <= d.report.Read.Head { // a new queue's first number comes from the clock
		d.passCheck("sequence", "sequence numbers keep increasing in %s; the clock is behind the backup's highest number", display.Plural(len(d.report.Read.Queues), "queue"))
		return nil
	}
	d.passCheck("sequence", "sequence numbers keep increasing in %s, and new queues start above the backup's highest number", display.Plural(len(d.report.Read.Queues), "queue"))
	return nil
}

func (d *drill) checkRealSequences(ctx context.Context) error {
	undo := errors.New("undo")
	for _, q := range d.report.Read.Queues {
		var head, seq int64
		err := d.st.Update(ctx, func(tx store.Tx) (err error) {
			if head, err = tx.Head(q); err != nil {
				return err
			}
			now := d.Now().UTC()
			if seq, err = tx.Insert(store.Item{
				Target: q, Sender: d.hosts[0].publicKey(), SenderHost: d.hosts[0].caller.Host, Kind: store.KindEnvelope,
				ID: wire.NewID(now), Hash: wire.Hash([]byte{0}), Size: 1, AcceptedAt: now, Wire: []byte{0},
			}); err != nil {
				return err
			}
			return undo
		})
		if !errors.Is(err, undo) {
			return err
		}
		if seq <= head {
			return fmt.Errorf("the next item for %s would have seq %d, expected more than %d", q.Fingerprint(), seq, head)
		}
	}
	return nil
}
