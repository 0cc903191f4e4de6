package host

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay/client"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/util/backoff"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Limits on one pass, so that a long queue or a slow relay does not hold up the rest of the tick.
const (
	maxPages        = 20
	maxPassDuration = 30 * time.Second
)

// ackDelay is how long the long poll leaves the processors to the commands that new mail has woken,
// before it acks that mail and the dispatcher looks at its receipts.
const ackDelay = 4 * time.Millisecond

// errCursorMoved means that the stored position changed while a page was being pulled, so
// the page is out of date.
var errCursorMoved = errors.New("the receive cursor changed during the pull")

var errRestarted = errors.New("receiving restarts at the next sync")

// receiveMail reads the relay's queue from the stored position, a page at a time, and
// reports whether there may be more. It processes every item in order, then stores the
// position, and only then acks the page.
//
// If wait is positive, it long-polls an empty queue for that long. Otherwise it returns at
// once if another call is reading the queue, because a tick that waited for a long poll
// could send nothing meanwhile.
func (s *session) receiveMail(ctx context.Context, wait time.Duration, report *RelayReport) (more bool, err error) {
	if wait > 0 {
		if err := s.transport.receiving.Acquire(ctx, 1); err != nil {
			return false, err
		}
	} else if !s.transport.receiving.TryAcquire(1) {
		return false, nil
	}
	defer s.transport.receiving.Release(1)
	started := s.now()
	more, err = s.readQueue(ctx, wait, report)
	s.transport.backoff.recordPull(err)
	if emptyAt := s.transport.streams.lastPoll().emptyAt; wait > 0 && emptyAt.After(started) && !emptyAt.After(s.now()) {
		started = emptyAt
	}
	switch {
	case ctx.Err() != nil:
		if err == nil {
			err = ctx.Err()
		}
		return false, err
	case errors.Is(err, errKeyRotated), errors.Is(err, errLeft):
		return false, err
	case errors.Is(err, errRestarted):
		s.transport.sessions.doubtInfo()
		return false, s.transport.recordBehind(ctx, s.url, false, "")
	case err != nil:
		if recordErr := s.transport.recordBehind(ctx, s.url, true, err.Error()); recordErr != nil {
			return false, recordErr
		}
		return false, err
	case more:
		return true, s.transport.recordBehind(ctx, s.url, false, "")
	}
	return false, errors.Join(s.transport.recordDrained(ctx, s.url, started), s.transport.host.reportDiscards(ctx))
}

// readQueue does the work of receiveMail. It returns errRestarted if the relay's store was
// replaced meanwhile.
func (s *session) readQueue(ctx context.Context, wait time.Duration, report *RelayReport) (more bool, err error) {
	started := s.now()
	rewound, polling := false, wait > 0
	var page client.Page
	for range maxPages {
		if s.now().Sub(started) > wait+maxPassDuration {
			return true, nil
		}
		r, err := s.db.Load(ctx, hostdb.LoadRelay, s.url)
		if err != nil {
			return false, err
		}
		if r.Epoch != s.epoch {
			return false, errRestarted
		}
		postponed := polling && s.transport.unacked.isPending()
		if r.Acked < r.Position && !postponed { // repeat an ack that was lost
			restored, err := s.ackThrough(ctx, r.Position)
			if err != nil {
				return false, err
			}
			if restored && rewound { // rewind only once a pass, to avoid an endless loop
				return false, errRestarted
			}
			if restored {
				rewound = true
				continue
			}
		}
		if err := s.transport.checkQuarantineSpace(ctx); err != nil {
			return false, err
		}
		page, err = s.pullPage(ctx, r.Position, wait, page.Items)
		if err != nil {
			if err := s.handlePullError(ctx, err); err != nil {
				return false, err
			}
			return false, errRestarted
		}
		wait = 0
		if page.Epoch != s.epoch {
			if err := s.recoverFromRestore(ctx, page.Epoch, ""); err != nil {
				return false, err
			}
			return false, errRestarted
		}
		if page.HeadSeq < r.Position {
			err := s.recoverFromRestore(ctx, s.epoch, fmt.Sprintf("the relay's last sequence number is %d, but this host already received %d", page.HeadSeq, r.Position))
			if err != nil || rewound {
				return false, cmp.Or(err, errRestarted)
			}
			rewound = true
			continue
		}
		if err := checkPage(page, r.Position); err != nil {
			return false, err
		}
		if len(page.Items) == 0 {
			return false, nil
		}
		err = s.storePage(ctx, page, r.Position, report)
		if errors.Is(err, errCursorMoved) {
			return true, nil
		}
		if err != nil {
			return false, err
		}
		s.crashPoint("receive:checkpointed")
		if polling && s.transport.unacked.postpone(page, s.published.maxUnacked) {
			return false, nil
		}
		if polling && !page.More && report.Received > 0 {
			if err := backoff.Sleep(ctx, ackDelay); err != nil {
				return false, err
			}
		}
		if restored, err := s.ackThrough(ctx, page.LastSeq); restored || err != nil {
			return false, cmp.Or(err, errRestarted)
		}
		if !page.More {
			return false, nil
		}
	}
	return true, nil
}

// pullPage requests one page. If that fails while the relay still responds, it retries
// without the long poll, which some proxies cut off, and then with smaller and smaller
// pages, down to one item.
func (s *session) pullPage(ctx context.Context, after int64, wait time.Duration, previous []client.PulledItem) (client.Page, error) {
	l, err := s.db.Load(ctx, hostdb.LoadLink, s.url)
	if err != nil {
		return client.Page{}, err
	}
	q := client.PageQuery{After: after, Limit: s.published.limits.MaxPull, MaxBytes: currentSize(l.Pull, s.now(), maxPageBytes), Epoch: s.epoch, Wait: wait}
	if l.IsOlderRelay() { // it ignores MaxBytes, so start small and estimate from the previous page
		largest := 1
		for _, it := range previous {
			largest = max(largest, len(it.Wire))
		}
		q.Limit = min(q.Limit, max(2, 4*len(previous)), max(1, int(q.MaxBytes)/largest))
	}
	for first := q.MaxBytes; ; {
		if q.MaxBytes < maxPageBytes {
			q.Limit = min(q.Limit, int(q.MaxBytes/smallRequest))
		}
		page, err := s.requestPage(ctx, q)
		switch {
		case err == nil && q.MaxBytes < first && page.More:
			return page, s.transport.updateLink(ctx, s.url, func(l *hostdb.Link) { l.Pull = hostdb.SizeLimit{Bytes: q.MaxBytes, At: s.now().UnixMilli()} })
		case err == nil, q.Wait > 0 && s.transport.streams.lastPoll().interrupted:
			return page, err
		case q.Wait == 0 && q.Limit == 1, !s.smallerMayWork(ctx, err):
			return page, err
		case q.Wait > 0:
			if explained := s.transport.streams.recordCut(); !explained { // the relay may have been away for a moment
				if err := s.transport.recordOutage(ctx, s.url); err != nil {
					return page, err
				}
			}
			q.Wait = 0
		default:
			q.MaxBytes = max(q.MaxBytes/4, smallRequest)
		}
	}
}

// checkPage returns an error if a page is inconsistent. No item of such a page may be
// processed, because the cursor could skip an item permanently.
func checkPage(p client.Page, after int64) error {
	last := after
	for _, it := range p.Items {
		if it.Seq <= last {
			return &relayError{state: hostdb.RelayBadResponse, detail: fmt.Sprintf("pull after item %d: item %d is out of order after %d", after, it.Seq, last)}
		}
		last = it.Seq
	}
	switch {
	case p.LastSeq != last:
		return &relayError{state: hostdb.RelayBadResponse, detail: fmt.Sprintf("pull: last_seq is %d, but the page ends at %d", p.LastSeq, last)}
	case p.HeadSeq < last:
		return &relayError{state: hostdb.RelayBadResponse, detail: fmt.Sprintf("pull: item %d is beyond head_seq %d", last, p.HeadSeq)}
	case p.More && len(p.Items) == 0:
		return &relayError{state: hostdb.RelayBadResponse, detail: "pull: more is set on an empty page"}
	}
	return nil
}

func (s *session) handlePullError(ctx context.Context, err error) error {
	if epoch := s.changedEpoch(err); epoch != "" {
		return s.recoverFromRestore(ctx, epoch, "")
	}
	return s.translateError(err)
}

// changedEpoch returns the relay's new epoch if err reports one, and "" otherwise.
func (s *session) changedEpoch(err error) string {
	if status, ok := errors.AsType[*client.StatusError](err); ok && status.Status == http.StatusConflict && status.Epoch != s.epoch {
		return status.Epoch
	}
	return ""
}

// storePage processes a page in one or more transactions, the last of which stores the
// position. After a crash between them, the items are pulled again and dropped as
// duplicates.
func (s *session) storePage(ctx context.Context, page client.Page, after int64, report *RelayReport) error {
	left := len(page.Items)
	for group := range slices.Chunk(page.Items, s.transport.host.itemsPerTx) {
		left -= len(group)
		var done RelayReport
		err := s.db.Write(ctx, func(t *hostdb.Tx) (err error) {
			if err := s.checkKey(); err != nil { // the cursor may be the new key's by now
				return err
			}
			// Mail that waited for its sender's key is older than this page.
			if done.Received, err = s.transport.host.releaseQuarantined(t, maxQuarantine); err != nil {
				return err
			}
			for _, it := range group {
				if err := s.transport.host.receiveItem(t, s, it, &done); err != nil {
					return err
				}
			}
			if left > 0 {
				return nil
			}
			n, err := hostdb.AdvanceCursor(t, s.url, s.epoch, after, page.LastSeq)
			if err == nil && n == 0 {
				err = errCursorMoved
			}
			if err != nil {
				return err
			}
			return hostdb.UpdateFetched(t, func(f *hostdb.Fetched) error {
				f.Seq = max(f.Seq, page.LastSeq)
				return nil
			})
		})
		if err != nil {
			return err
		}
		report.add(done)
		if left > 0 {
			s.crashPoint("receive:delivered")
		}
	}
	return nil
}

func (h *Host) receiveItem(t *hostdb.Tx, s *session, it client.PulledItem, report *RelayReport) error {
	result, err := h.applyItem(t, s.relayKey, it)
	if err != nil {
		return err
	}
	switch {
	case result == resultAccepted && it.Kind == wire.KindEnvelope:
		report.Received++
	case result == resultAccepted && it.Kind == wire.KindReceipt:
		report.Receipts++
	case result == resultAccepted, result == resultControl:
		report.Notices++
	case result == resultDuplicate || result == resultStale:
		report.Duplicates++
	default:
		if result == hostdb.BadSignature {
			h.relay.requestRotationLookup()
		}
		report.Quarantined++
		return h.quarantineItem(t, s, it, result)
	}
	return nil
}

// applyItem verifies and applies an item from the relay with the given key. If the item
// violates a database constraint, it is rolled back and rejected, because an error would
// block the queue for ever.
func (h *Host) applyItem(t *hostdb.Tx, relay wire.PublicKey, it client.PulledItem) (result string, err error) {
	err = t.Savepoint(func() (err error) {
		switch {
		case !it.WireOK:
			result = resultUnreadable
		case it.Kind == wire.KindEnvelope:
			_, result, err = h.receiveEnvelope(t, it.Wire, "", true)
		case it.Kind == wire.KindReceipt:
			result, err = h.acceptReceipt(t, it.Wire, "")
		case it.Kind == wire.KindExpired:
			result, err = h.applyExpiryNotice(t, relay, it.ID, it.Wire)
		default:
			result = "rejected:unknown item kind"
		}
		return err
	})
	if hostdb.IsConstraint(err) {
		return resultUnreadable, nil
	}
	if err != nil {
		return "", err
	}
	if returned, err := hasReturned(t, it, result); err != nil || returned {
		return resultDuplicate, err
	}
	return result, nil
}
