package host

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/agentmbx/agentmbx/relay/client"
	"github.com/agentmbx/agentmbx/relay/host/internal/group"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// This file has the side of the host that makes a job link. Each of the link's slots has at most one
// job, and is free again once that job is no longer a peer.

// errNoJobs is followed by the reason why a relay cannot serve a job link.
var errNoJobs = errors.New("cannot use a job link")

// checkServesJobs returns an error that matches errNoJobs unless the relay enrols jobs.
func (s *session) checkServesJobs() error {
	switch {
	case s.published.issuer != "":
		return fmt.Errorf("%w, because the relay requires accounts: use a group link, and give each job an account token", errNoJobs)
	case !s.published.features.Jobs:
		return fmt.Errorf("%w, because the relay is too old: job links require agentmbx 0.13.0 or later", errNoJobs)
	}
	return nil
}

// limitToInvite returns the earlier of expires and the end of a job link's invite, whose ID is "" if there is none.
func (s *session) limitToInvite(ctx context.Context, inviteID string, expires time.Time) (time.Time, error) {
	if err := s.checkServesJobs(); err != nil {
		return expires, err
	}
	invite, err := s.client.CheckJobInvite(ctx, s.relayCaller(), inviteID)
	status, responded := errors.AsType[*client.StatusError](err)
	switch {
	case responded && status.ReasonCode == wire.ReasonBadInvite:
		return expires, fmt.Errorf("%w, because %s: have the relay's operator run agentmbx relay admin invites create --jobs, and add the result with --invite",
			errNoJobs, display.Line(status.Reason))
	case responded && status.Status == http.StatusForbidden:
		return expires, fmt.Errorf("%w: %s", errNoJobs, display.Line(status.Reason))
	case err == nil && invite.Expires != 0 && invite.Expires < expires.UnixMilli():
		return time.UnixMilli(invite.Expires), nil
	}
	return expires, err
}

var errInviteForJobs = errors.New("the invite is only for jobs: use it with --jobs, or ask the relay's operator for another")

// checkNotForJobs keeps an invite for jobs out of another kind of link, which would admit no host with
// it, and would pass its secret on.
func (s *session) checkNotForJobs(ctx context.Context, inviteID string) error {
	if inviteID == "" || !s.published.features.Jobs {
		return nil
	}
	invite, err := s.client.CheckJobInvite(ctx, s.relayCaller(), inviteID)
	switch {
	case statusOf(err) == http.StatusForbidden: // no job can use it
		return nil
	case err == nil && invite.Expires != 0:
		return errInviteForJobs
	}
	return err
}

// jobWatchInterval is how often a daemon offers the slots of its job links while the long poll reports
// their requests. The response shows the jobs that have left without a notice.
const jobWatchInterval = time.Minute

// jobWatch lets the long poll report the requests of jobs. Passes, commands and the long poll use it,
// and mu guards its fields.
type jobWatch struct {
	mu       sync.Mutex
	hasLink  bool      // a job link was open at the last sync
	tag      string    // of the last page
	asked    bool      // a poll has reported a request since the last sync began
	syncedAt time.Time // on the host's clock; zero after a failure
}

// queryTag returns the value for client.PageQuery.JobsTag.
func (w *jobWatch) queryTag() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	switch {
	case !w.hasLink:
		return ""
	case w.tag == "":
		return "none"
	}
	return w.tag
}

// recordPoll records the tag of a page, and reports whether it shows a new request.
func (w *jobWatch) recordPoll(tag string) (isNew bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	isNew = tag != "" && tag != w.tag
	w.tag, w.asked = tag, w.asked || isNew
	return isNew
}

// isAsked reports whether a job is waiting for the next sync.
func (w *jobWatch) isAsked() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.asked
}

// startSync reports whether the slots are due to be offered again. If so, finishSync must follow a success.
func (w *jobWatch) startSync(now time.Time, hasLink, isPolled bool) (due bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	due = w.asked || !isPolled || now.Sub(w.syncedAt).Abs() >= jobWatchInterval
	w.hasLink, w.asked = hasLink, false
	if due {
		w.syncedAt = time.Time{}
	}
	return due && hasLink
}

func (w *jobWatch) finishSync(now time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.syncedAt = now
}

// updateJobSlot acts on what the relay has in the slot of offer.
func (h *Host) updateJobSlot(ctx context.Context, offer hostdb.PairOffer, slot wire.PairSlot) error {
	switch {
	case slot.Left:
		return h.markJobLeft(ctx, offer)
	case !slot.Request.IsZero():
		return h.decideJob(ctx, offer, slot.Request)
	}
	return nil
}

// decideJob stores the reply to a request in the slot of offer, unless that slot has a job.
func (h *Host) decideJob(ctx context.Context, offer hostdb.PairOffer, q wire.PairRequest) error {
	return h.commitTrust(ctx, func(t *hostdb.Tx, p *hostdb.Pairings, _ *group.State) error {
		i := slices.IndexFunc(p.Offers, func(o hostdb.PairOffer) bool { return o.LinkKey == offer.LinkKey && o.Use == offer.Use })
		if i < 0 {
			return nil
		}
		hasReply := func(o hostdb.PairOffer) bool { return o.LinkKey == offer.LinkKey && o.Reply.Request == q }
		if job, err := hostdb.JobIn(t, p.Offers[i]); err != nil || job != nil || slices.ContainsFunc(p.Offers, hasReply) {
			return err // another process was faster, or the relay has an older offer
		}
		reason, err := h.refuseJob(t, p.Offers[i], q)
		if err != nil {
			return err
		}
		if reason != "" {
			p.Offers[i].Reply = offer.LinkKey.Reply(q, wire.PairExpired)
			return hostdb.Audit(t, "peer.refused", fmt.Sprintf("%s %s: %s", q.Host, q.HostKey.Fingerprint(), reason))
		}
		p.Offers[i].Reply = offer.LinkKey.Reply(q, wire.PairAccepted)
		return addJob(t, q)
	})
}

// refuseJob returns why a request admits no job, or "".
func (h *Host) refuseJob(t *hostdb.Tx, offer hostdb.PairOffer, q wire.PairRequest) (reason string, err error) {
	// The job's clock and this host's may each differ from the relay's.
	latest := t.Now + (wire.MaxJobLife + 2*wire.HopSkew).Milliseconds()
	switch {
	case !offer.VerifyRequest(q):
		return "the request was not made with the link", nil
	case !offer.IsOpen(t.Now):
		return "the link had expired or was cancelled", nil
	case q.Host != wire.JobName(q.HostKey):
		return "only a job can use the link", nil
	case q.Deadline <= t.Now || q.Deadline > latest:
		return "its deadline has passed, or is more than a day away", nil
	}
	hostID := wire.FoldName(q.Host)
	former, err := hostdb.UnpairedKeys(t, hostID)
	if err != nil {
		return "", err
	}
	peer, err := h.checkPairable(t, hostID, q.HostKey)
	if peer != nil || len(former) > 0 || errors.Is(err, ErrTaken) {
		return "it has been paired before", nil
	}
	return "", err
}

func addJob(t *hostdb.Tx, q wire.PairRequest) error {
	if err := hostdb.InsertPeer(t, q.Host, q.HostKey, "", ""); err != nil {
		return err
	}
	job, err := hostdb.FindPeer(t, wire.FoldName(q.Host))
	if err != nil {
		return err
	}
	// A job has only one pairing, so any notice of its departure applies, whatever its clock said.
	return hostdb.Origin{Deadline: min(q.Deadline, t.Now+wire.MaxJobLife.Milliseconds())}.Save(t, job)
}

// markJobLeft moves the deadline of the job in a slot to now, because the relay reports that it has left.
func (h *Host) markJobLeft(ctx context.Context, offer hostdb.PairOffer) error {
	var job *hostdb.Peer
	var origin hostdb.Origin
	isRunning := func(t *hostdb.Tx) (_ bool, err error) {
		if job, err = hostdb.JobIn(t, offer); err != nil || job == nil {
			return false, err
		}
		origin, err = hostdb.OriginOf(t, job)
		return origin.Deadline > t.Now, err
	}
	return h.db.WriteIf(ctx, isRunning, func(t *hostdb.Tx) error {
		if running, err := isRunning(t); err != nil || !running {
			return err
		}
		origin.Deadline = t.Now
		return origin.Save(t, job)
	})
}

// endJobs unpairs the jobs whose deadlines have passed, as if they had left. It waits until the relay's
// queue has been read since, because their last mail may be there.
func (h *Host) endJobs(ctx context.Context) error {
	findEnded := func(t *hostdb.Tx) ([]*hostdb.Peer, error) {
		if h.relayURL() == "" {
			return hostdb.JobsEndedBefore(t, t.Now)
		}
		return hostdb.JobsEndedBefore(t, min(h.relay.drained.Load().UnixMilli(), t.Now))
	}
	return h.db.WriteIf(ctx, func(t *hostdb.Tx) (bool, error) {
		jobs, err := findEnded(t)
		return len(jobs) > 0, err
	}, func(t *hostdb.Tx) error {
		jobs, err := findEnded(t)
		for _, job := range jobs {
			if err == nil {
				err = h.forgetPeer(t, job, hostdb.PeerLeft)
			}
		}
		h.requestTick() // publishes the sender list and the free slots
		return err
	})
}

// cancelMailForJob cancels the mail that is waiting for a job that has ended. Its senders get no alert,
// because there is nothing that they could do.
func cancelMailForJob(t *hostdb.Tx, job *hostdb.Peer) error {
	routes, err := hostdb.WaitingFor(t, job.HostID)
	if err == nil && len(routes) > 0 {
		_, err = cancelBatch(t, waitingMail(routes))
	}
	return err
}
