package host

import (
	"cmp"
	"context"
	"errors"
	"strings"

	"github.com/agentmbx/agentmbx/relay/client"
	"github.com/agentmbx/agentmbx/relay/host/internal/group"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Control mail is sealed mail that one host writes to another. It bypasses the outbox, because
// only its newest version matters, and a removal must not wait behind a backlog or be cancelled
// with it.

// Values of an envelope's meta.control.
const (
	controlList   = "group-list"   // from an introducer
	controlReport = "group-report" // from a member
	controlProbe  = "probe"        // finds out whether a peer still accepts mail from this host
	controlLeave  = "leave"        // also goes to the peer's owner, as ordinary mail

	controlRequest  = "request" // see query.go
	controlResponse = "response"
)

// controlRecipient is not a valid mailbox name, so an older host drops mail for it.
const controlRecipient = "host:control"

// controlMail is one message. After pushControl, its attempt has the reason for any failure.
type controlMail struct {
	attempt
	peer     string
	envelope wire.Envelope
}

func (e *env) newControlMail(peer, kind, body string) *controlMail {
	id, meta := wire.NewID(e.now()), emptyMeta()
	meta.Control = kind
	return &controlMail{peer: peer, envelope: wire.Envelope{
		V: 3, ID: id, Thread: id, TS: wire.FormatTime(e.now()), From: e.alertAddress(), To: []string{controlRecipient},
		Kind: "status", Subject: kind, Body: body, Refs: []string{}, Meta: meta,
	}}
}

// pushControl makes one attempt to push each message. An error means a local failure.
func (s *session) pushControl(ctx context.Context, mail []*controlMail) error {
	for _, m := range mail {
		m.untried = true
	}
	err := s.pushControlBatches(ctx, mail)
	s.transport.backoff.recordPush(err)
	failure, atRelay := errors.AsType[*relayError](err)
	if !atRelay {
		return err
	}
	for _, m := range mail {
		if m.untried && m.relayError == "" {
			m.setRelayError(hostdb.FaultPush, failure.detail)
		}
	}
	return nil
}

func (s *session) pushControlBatches(ctx context.Context, mail []*controlMail) error {
	ps := &pusher{session: s, encKeys: map[string]encKeyLookup{}}
	var batch []outgoingItem
	var size int64
	for _, m := range mail {
		it, err := ps.sealControl(ctx, m)
		if err != nil {
			return err
		}
		if m.relayError != "" {
			continue
		}
		if size+it.jsonSize() > maxPushBytes || len(batch) >= s.published.limits.MaxBatch {
			if err := ps.pushControlBatch(ctx, batch); err != nil {
				return err
			}
			batch, size = nil, 0
		}
		batch, size = append(batch, it), size+it.jsonSize()
	}
	return ps.pushControlBatch(ctx, batch)
}

func (ps *pusher) sealControl(ctx context.Context, m *controlMail) (it outgoingItem, err error) {
	it.attempt = &m.attempt
	if it.peer, err = ps.db.Load(ctx, hostdb.FindPeer, wire.FoldName(m.peer)); err != nil {
		return it, err
	}
	if it.peer == nil {
		m.setRelayError(hostdb.FaultTarget, "the host is no longer paired")
		return it, nil
	}
	kind := m.envelope.Meta.Control
	isGroupMail := kind == controlList || kind == controlReport
	if it.peer.Paused && isGroupMail {
		m.setRelayError(hostdb.FaultTarget, reasonPaused)
		return it, nil
	}
	it.item = client.Item{Kind: wire.KindEnvelope, ID: m.envelope.ID, Target: it.peer.Key}
	if kind == controlProbe { // it has no content, so an expired key will do
		it.item.Redeliver, it.peer.EncKey = true, cmp.Or(it.peer.EncKey, it.peer.AdKey)
	}
	err = ps.sealEnvelope(ctx, &it, m.envelope)
	return it, err
}

// pushControlBatch pushes a batch, in parts if a proxy refuses its size.
func (ps *pusher) pushControlBatch(ctx context.Context, batch []outgoingItem) error {
	if len(batch) == 0 {
		return nil
	}
	results, err := ps.sendItems(ctx, batch)
	if err != nil && len(batch) > 1 && ps.smallerMayWork(ctx, err) {
		if err := ps.pushControlBatch(ctx, batch[:len(batch)/2]); err != nil {
			return err
		}
		return ps.pushControlBatch(ctx, batch[len(batch)/2:])
	}
	if err != nil {
		return ps.translateError(err)
	}
	for i, it := range batch {
		it.untried = false
		r := resultAt(results, i)
		if refusal, rejected := strings.CutPrefix(r.Status, "rejected:"); rejected {
			ps.setRefusal(it, refusal)
		} else if _, _, err := checkAccept(r, ps.relayKey, ps.self.PublicKey(), it); err != nil {
			it.setRelayError(hostdb.FaultItem, "the relay's signed accept is invalid: "+display.Line(err.Error()))
		}
	}
	return nil
}

// applyControl acts on a peer's verified control mail that is for no mailbox.
func (h *Host) applyControl(t *hostdb.Tx, from *hostdb.Peer, kind string, body []byte) error {
	switch kind {
	case controlRequest:
		return h.receiveRequest(t, from, body)
	case controlResponse:
		return receiveResponse(t, from, body)
	case controlList, controlReport:
		return h.receiveGroupMail(t, from, kind, body)
	}
	return nil
}

func (h *Host) receiveGroupMail(t *hostdb.Tx, from *hostdb.Peer, kind string, body []byte) error {
	if from.Paused { // Resume asks for the lists again
		return nil
	}
	var msg group.Message
	if wire.Decode(body, &msg) != nil {
		return hostdb.Audit(t, "group.list_refused", from.Name+": the message is malformed")
	}
	return h.changeTrust(t, func(p *hostdb.Pairings, g *group.State) error {
		if kind == controlReport {
			return h.receiveReport(t, g, from, msg)
		}
		return h.receiveList(t, p, g, from, msg)
	})
}
