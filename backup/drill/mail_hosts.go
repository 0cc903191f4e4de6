package drill

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"

	"github.com/agentmbx/agentmbx/relay/client"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// testHost is a temporary host. Its keys exist only during the drill, so no real mail can
// be addressed to it or come from it.
type testHost struct {
	caller client.Caller
	encKey wire.EncPrivateKey
}

func (h *testHost) publicKey() wire.PublicKey { return h.caller.Key.Public() }

// testMessage is an item that a test host sends.
type testMessage struct {
	item     client.Item
	from, to *testHost
	text     string // the body before sealing; "" for a receipt
	seq      int64  // set once the relay has accepted it
}

// The test mail is large enough for several pages and batches.
const (
	messagesPerRoute = 40 // for each pair of sender and recipient
	receiptCount     = 8
	pageSize         = 25
)

// enrolHosts enrols three test hosts as real hosts would, and publishes their encryption
// keys. The second host also publishes a sender list.
func (d *drill) enrolHosts(ctx context.Context) error {
	for _, name := range []string{"drill-a", "drill-b", "drill-c"} {
		h := &testHost{}
		var err error
		h.caller.Host = name
		if h.caller.Key, err = wire.GenerateKey(); err != nil {
			return err
		}
		if h.encKey, err = wire.GenerateEncKey(); err != nil {
			return err
		}
		d.hosts = append(d.hosts, h)
		challenge, err := d.client.Challenge(ctx, h.caller)
		if err != nil {
			return err
		}
		if err := d.client.Enrol(ctx, h.caller, "", challenge, nil); err != nil {
			return err
		}
		now := d.Now()
		ad, sig := wire.MakeEncAd(h.caller.Key, name, h.encKey.Public(), now, now.Add(wire.EncAdLifetime))
		if err := d.client.PublishEncAd(ctx, h.caller, ad, sig); err != nil {
			return err
		}
	}
	a, b := d.hosts[0], d.hosts[1]
	list, sig := wire.MakeSenderList(b.caller.Key, []wire.PublicKey{a.publicKey()}, d.Now())
	if err := d.client.PublishSenders(ctx, b.caller, list, sig); err != nil {
		return err
	}
	k, err := d.client.EncKey(ctx, a.caller, b.publicKey())
	if err != nil {
		return err
	}
	ad, err := wire.ParseEncAd(k.Ad, k.AdSig, b.caller.Host, b.publicKey(), d.Now())
	if err == nil && ad.EncPub != b.encKey.Public() {
		err = errors.New("it differs from the published key")
	}
	if err != nil {
		return fmt.Errorf("check the encryption key served for %s: %w", b.caller.Host, err)
	}
	d.passCheck("enrol", "%s enrolled and published their keys", display.Plural(len(d.hosts), "test host"))
	return nil
}

// composeMail creates messages from a to b, from a to c and from b to c, and receipts from
// b to a. c is not on b's sender list.
func (d *drill) composeMail() error {
	a, b, c := d.hosts[0], d.hosts[1], d.hosts[2]
	for _, route := range [][2]*testHost{{a, b}, {a, c}, {b, c}} {
		for i := range messagesPerRoute {
			m, err := d.newMessage(route[0], route[1], fmt.Sprintf("message %d of a restore drill", i+1))
			if err != nil {
				return err
			}
			d.mail = append(d.mail, m)
		}
	}
	for _, m := range d.mail[:receiptCount] {
		r := wire.Receipt{Msg: m.item.ID, Recipient: "drill@" + b.caller.Host, State: "delivered", At: d.Now(), Seq: 1}
		d.mail = append(d.mail, &testMessage{from: b, to: a, item: client.Item{
			Kind: wire.KindReceipt, ID: r.ID(), Target: a.publicKey(), Wire: wire.MakeReceipt(b.caller.Key, r),
		}})
	}
	return nil
}

// newMessage returns a sealed envelope from one test host to another.
func (d *drill) newMessage(from, to *testHost, text string) (*testMessage, error) {
	now := d.Now()
	id := wire.NewID(now)
	w, err := wire.Seal(wire.Envelope{
		V: 3, ID: id, TS: wire.FormatTime(now), From: "drill@" + from.caller.Host, To: []string{"drill@" + to.caller.Host},
		Thread: id, Kind: "message", Subject: "restore drill", Body: text,
	}, to.encKey.Public(), from.caller.Key, from.caller.Host)
	return &testMessage{from: from, to: to, text: text, item: client.Item{
		Kind: wire.KindEnvelope, ID: id, Target: to.publicKey(), Wire: w,
	}}, err
}

// sendMessages pushes messages in batches within the relay's limit, and calls each with
// every result.
func (d *drill) sendMessages(ctx context.Context, messages []*testMessage, each func(*testMessage, client.PushResult) error) error {
	limit := int(drillLimits(d.Limits).MaxBatch)
	for len(messages) > 0 {
		n := 0
		var items []client.Item
		for n < len(messages) && n < limit && messages[n].from == messages[0].from {
			items = append(items, messages[n].item)
			n++
		}
		results, err := d.client.Push(ctx, messages[0].from.caller, items)
		if err != nil {
			return err
		}
		for i, res := range results {
			if err := each(messages[i], res); err != nil {
				return err
			}
		}
		messages = messages[n:]
	}
	return nil
}

// verifyAccept checks the relay's signed accept statement for m and returns its sequence number.
func (d *drill) verifyAccept(m *testMessage, res client.PushResult) (seq int64, err error) {
	acc, err := wire.VerifyAccept(res.Accept, res.Sig, d.Key.Public())
	if err != nil {
		return 0, fmt.Errorf("push of %s returned %q with an invalid accept statement: %w", m.item.ID, res.Status, err)
	}
	if acc.Epoch != d.restored.To || acc.ItemID != m.item.ID || acc.SenderPubkey != m.from.publicKey() || len(acc.Targets) != 1 ||
		acc.Targets[0].HostPubkey != m.to.publicKey() || acc.Targets[0].WireHash != wire.HashHex(m.item.Wire) {
		return 0, fmt.Errorf("the accept statement for %s does not match the pushed item", m.item.ID)
	}
	return acc.Targets[0].Seq, nil
}

// pullQueue pulls all of a host's items, and checks that their sequence numbers increase.
func (d *drill) pullQueue(ctx context.Context, h *testHost) (items []client.PulledItem, err error) {
	for after := int64(0); ; {
		p, err := d.client.Pull(ctx, h.caller, client.PageQuery{After: after, Limit: pageSize, Epoch: d.restored.To})
		if err != nil {
			return nil, err
		}
		for _, it := range p.Items {
			if it.Seq <= after {
				return nil, fmt.Errorf("%s received seq %d out of order, after %d", h.caller.Host, it.Seq, after)
			}
			after = it.Seq
		}
		items = append(items, p.Items...)
		if p.LastSeq != after {
			return nil, fmt.Errorf("a page for %s reports last seq %d, but ends at %d", h.caller.Host, p.LastSeq, after)
		}
		if !p.More {
			return items, nil
		}
		if len(p.Items) == 0 {
			return nil, fmt.Errorf("a page for %s is empty, but reports more items", h.caller.Host)
		}
	}
}

// requireEpochConflict returns an error unless err is a 409 response that names the new epoch.
func (d *drill) requireEpochConflict(call string, err error) error {
	e, isStatus := errors.AsType[*client.StatusError](err)
	switch {
	case !isStatus && err != nil:
		return err
	case !isStatus || e.Status != http.StatusConflict:
		return fmt.Errorf("%s with the backup's epoch did not return 409 (%v): hosts would not notice the restore", call, err)
	case e.Epoch != d.restored.To:
		return fmt.Errorf("%s with the backup's epoch returned epoch %q, expected %s", call, e.Epoch, d.restored.To)
	}
	return nil
}

// testHostKeys returns the public keys of the test hosts.
func (d *drill) testHostKeys() (keys []wire.PublicKey) {
	for _, h := range d.hosts {
		keys = append(keys, h.caller.Key.Public())
	}
	return slices.Clip(keys)
}
