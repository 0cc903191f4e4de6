package host

import (
	"context"
	"errors"
	"net/http"

	"github.com/agentmbx/agentmbx/relay/client"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// A v1 relay signs nothing and identifies hosts by name. The host uses protocol v1 only if
// the info request returns exactly 404 and no relay key was ever pinned.

// openV1 enrols this host and publishes its encryption key, once for each host key.
func (s *session) openV1(ctx context.Context, r *hostdb.Relay) error {
	want := "v1 " + s.self.PublicKey().String()
	if r.Enrolled == want {
		return nil
	}
	if _, err := s.db.WriteValue(ctx, func(t *hostdb.Tx) (*hostdb.Relay, error) { return hostdb.EnsureRelay(t, s.url) }); err != nil {
		return err
	}
	if err := s.answerChallenge(ctx, nil); err != nil {
		return err
	}
	s.enrolled = true
	k, caller := s.self.Keyring(), s.relayCaller()
	enc := k.Enc.Public()
	if err := s.client.PublishEncKeyV1(ctx, caller, enc, k.Key.Sign(wire.EncKeyV1Payload(caller.Host, enc))); err != nil {
		return s.translateError(err)
	}
	return s.db.Write(ctx, func(t *hostdb.Tx) error {
		// A relay that did not know this host may number items from 1 again. Reset the
		// cursor, or new items would be acked unread.
		if err := hostdb.SetEnrolledV1(t, s.url, want); err != nil {
			return err
		}
		return hostdb.Audit(t, "relay.enrolled", s.url+" (v1)")
	})
}

// exchangeV1 pushes mail to a v1 relay, one envelope per request, and pulls one page.
func (s *session) exchangeV1(ctx context.Context, rows []outboxRow, report *RelayReport) error {
	items, err := s.transport.selectItems(ctx, rows, nil)
	if err != nil {
		return err
	}
	var pushErr error
	until := s.now().Add(maxPassDuration)
	for i, p := range items {
		if pushErr = s.pushV1(ctx, p, report); pushErr != nil || !s.now().Before(until) {
			if pushErr == nil {
				s.transport.markUntried(items[i+1:])
			}
			break
		}
	}
	failure, ok := errors.AsType[*relayError](pushErr)
	unavailable := ok && failure.state == hostdb.RelayUnavailable
	if pushErr != nil && !unavailable {
		return pushErr
	}
	if err := s.pullV1(ctx, report); err != nil {
		return err
	}
	return pushErr
}

// pushV1 pushes one message and removes it from the outbox if the relay reports success. It
// has to trust that response, because v1 has no signed accepts.
func (s *session) pushV1(ctx context.Context, it outgoingItem, report *RelayReport) error {
	held := func(f hostdb.Fault, reason string) error {
		report.Failed++
		return s.db.Write(ctx, func(t *hostdb.Tx) error { return recordRelayError(t, it.mail, f, reason) })
	}
	enc := it.peer.EncKey
	if enc.IsZero() {
		got, err := s.client.V1EncKey(ctx, s.relayCaller(), it.peer.Name)
		switch {
		case statusOf(err) == http.StatusNotFound:
			return held(hostdb.FaultTarget, "no encryption key for the peer: none is published at the relay")
		case err != nil:
			return s.translateError(err)
		}
		enc, err = wire.ParseEncPublicKey(got.EncPub)
		if err != nil || !it.peer.Key.Verify(wire.EncKeyV1Payload(it.peer.Name, enc), got.Sig) {
			return held(hostdb.FaultTarget, "no encryption key for the peer: the one at the relay is not signed by its paired key")
		}
	}
	var env wire.Envelope
	var recipients []byte
	err := s.db.Read(ctx, func(t *hostdb.Tx) (err error) {
		if env, err = it.mail.load(t); err != nil {
			return err
		}
		recipients, err = hostdb.Recipients(t, it.mail.msg, it.mail.hostID)
		return err
	})
	if errors.Is(err, errNotQueued) {
		return nil
	}
	if errors.Is(err, errUnreadable) {
		return held(hostdb.FaultMessage, err.Error())
	}
	if err != nil {
		return err
	}
	env.To = recipientsAt(env.To, it.peer.Name)       // v1 routes by the recipients' hosts
	if len(env.To) == 0 || !allHaveHost(recipients) { // the other recipients would be dropped silently
		return held(hostdb.FaultItem, "a v1 relay accepts only name@host recipients")
	}
	sealedBytes, err := wire.Seal(env, enc, s.self.Keyring().Key, s.self.Name())
	if err != nil {
		return held(hostdb.FaultMessage, sealError(err).Error())
	}
	var stored int
	var reason string
	err = s.transport.budget.Do(ctx, func() (err error) {
		stored, reason, err = s.client.V1Push(ctx, s.relayCaller(), [][]byte{sealedBytes})
		return err
	})
	if statusOf(err) == http.StatusRequestEntityTooLarge {
		return held(hostdb.FaultProxySize, err.Error())
	}
	if err != nil {
		report.Failed++
		return s.translateError(err)
	}
	if stored < 1 {
		return held(hostdb.FaultItem, "the relay refused it: "+reason)
	}
	report.Accepted++
	return s.db.Write(ctx, func(t *hostdb.Tx) error {
		if err := hostdb.RemoveFromOutbox(t, it.mail.msg, it.mail.hostID); err != nil {
			return err
		}
		return hostdb.SetRouteState(t, it.mail.msg, it.mail.hostID, "handed-over")
	})
}

func recipientsAt(to []string, host string) (kept []string) {
	for _, a := range to {
		if _, at, ok := wire.SplitAddress(a); ok && wire.FoldName(at) == wire.FoldName(host) {
			kept = append(kept, a)
		}
	}
	return kept
}

// pullV1 pulls one page, stores its items and the cursor in one transaction, and then acks
// it. Rejected items are quarantined, as in v2.
func (s *session) pullV1(ctx context.Context, report *RelayReport) error {
	if err := s.transport.receiving.Acquire(ctx, 1); err != nil {
		return err
	}
	defer s.transport.receiving.Release(1)
	r, err := s.db.Load(ctx, hostdb.LoadRelay, s.url)
	if err != nil {
		return err
	}
	if err := s.transport.checkQuarantineSpace(ctx); err != nil {
		return err
	}
	items, cursor, err := s.client.V1Pull(ctx, s.relayCaller(), r.V1Cursor)
	if err != nil {
		return s.translateError(err)
	}
	if cursor < r.V1Cursor { // an in-memory relay has restarted
		cursor = 0
	}
	if len(items) == 0 && cursor == r.V1Cursor {
		return nil
	}
	var done RelayReport
	err = s.db.Write(ctx, func(t *hostdb.Tx) error {
		for _, it := range items {
			head, _ := wire.CheckEnvelope(it.Envelope)
			item := client.PulledItem{Seq: it.Seq, Kind: wire.KindEnvelope, ID: head.ID, Wire: it.Envelope, WireOK: true}
			if err := s.transport.host.receiveItem(t, s, item, &done); err != nil {
				return err
			}
		}
		return hostdb.SetV1Cursor(t, s.url, cursor)
	})
	if err != nil {
		return err
	}
	report.add(done)
	return s.translateError(s.client.V1Ack(ctx, s.relayCaller(), cursor))
}
