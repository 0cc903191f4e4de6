package host

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdir"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Errors of JobJoin.Advance, after which it may be repeated.
var (
	ErrLinkBusy = errors.New(refusalTexts[wire.CodeLinkBusy])
	// ErrLinkUnknown is an ErrLinkRefused that may end when the daemon of the link's host next runs,
	// as after a restore of the relay.
	ErrLinkUnknown = fmt.Errorf("%w", ErrLinkRefused)
)

// InitJob is like [Init] for a job, whose name is derived from its new key. The folder must exist.
func InitJob(ctx context.Context, o Options) error {
	path := filepath.Join(o.Home, hostdir.KeysFile)
	if _, err := os.Lstat(path); err == nil {
		return ErrExists
	} else if !errors.Is(err, os.ErrNotExist) {
		return err
	}
	k, err := hostdir.NewKeyring()
	if err != nil {
		return err
	}
	if err := k.Write(path); err != nil {
		return err
	}
	return Init(ctx, o, wire.JobName(k.Key.Public()))
}

// JobJoin is a job's use of a job link. The link's secrets stay in this process's memory, so the home
// that a killed job leaves behind can neither enrol nor pair again. It is not safe for concurrent use.
type JobJoin struct {
	host     *Host
	link     wire.Link // without its invite
	key      wire.LinkKey
	deadline time.Time
	session  *session // nil after a failure
}

// JoinAsJob prepares to use a job link in a home from [InitJob]. The job's enrolment and its pairing end
// at the deadline, which may be up to wire.MaxJobLife away.
func (h *Host) JoinAsJob(link wire.Link, deadline time.Time) (*JobJoin, error) {
	if link.Host == nil || link.Host.Jobs == 0 || !wire.IsJob(h.Name(), h.Key()) {
		return nil, fmt.Errorf("%w: expected a job link and the home of a job", ErrLinkRefused)
	}
	j := &JobJoin{host: h, link: link, deadline: deadline}
	if !h.now().Before(link.Host.Expires) {
		return nil, j.refusal(ErrLinkRefused, refusalTexts[wire.CodeLinkExpired])
	}
	proof := wire.InviteProof{Deadline: deadline.UnixMilli(), NoWait: true}
	if link.Invite != nil {
		proof.Token = link.Invite.Token()
	}
	h.relay.jobProof.Store(&proof)
	j.link.Invite, j.key = nil, h.pairLinkOf(link.Host).LinkKey
	return j, nil
}

// Advance does whatever is missing of these: it pins the relay's key, enrols, asks the link's host, and
// pairs with it. It returns false until that host has replied. Repeat it after a few seconds if the
// error matches ErrRateLimited, ErrRelayDown, ErrLinkBusy or ErrLinkUnknown.
func (j *JobJoin) Advance(ctx context.Context) (confirmed bool, err error) {
	if j.session == nil {
		if err := j.connect(ctx); err != nil {
			return false, err
		}
	}
	s := j.session
	reply, err := s.client.RequestJobPairing(ctx, s.relayCaller(), j.key, j.deadline)
	switch {
	case err != nil:
		return false, j.explainFailure(err)
	case reply.IsZero():
		return false, nil
	case !j.key.VerifyReply(reply) || reply.Request.HostKey != j.host.Key():
		return false, errForgedPairing
	case reply.Result != wire.PairAccepted:
		return false, j.refusal(ErrLinkRefused, "the link was cancelled, this job was removed, or its deadline has passed by the other host's clock")
	}
	err = j.host.db.Write(ctx, func(t *hostdb.Tx) error {
		if paired, err := j.host.checkLinkedPeer(t, j.key.Host, j.key.HostKey); err != nil || paired {
			return err
		}
		return j.host.addPeer(t, j.key.Host, j.key.HostKey, "", "")
	})
	if err != nil {
		return false, err
	}
	if err := s.admitNewPeers(ctx); err != nil {
		return false, j.explainFailure(err)
	}
	return true, nil
}

func (j *JobJoin) connect(ctx context.Context) (err error) {
	j.session, err = j.host.connectForLink(ctx, j.link, false)
	mismatch, hasOtherKey := errors.AsType[*KeyMismatchError](err)
	switch { // their usual advice is for a lasting host
	case hasOtherKey:
		return j.refusal(ErrLinkRefused, fmt.Sprintf("the relay presents the key %s, not the link's %s, as after a rekey", mismatch.Served, mismatch.Want))
	case errors.Is(err, errOtherRelay) && j.host.opts.RelayURL != "":
		return fmt.Errorf("%w than MBX_RELAY_URL: unset that variable in the job", errOtherRelay)
	case err != nil:
		return err
	}
	// A job that cannot push would only take a slot.
	if err := j.session.client.PushNothing(ctx, j.session.relayCaller()); err != nil {
		return j.explainFailure(err)
	}
	return nil
}

// explainFailure converts the error of a request. Unless that is about the link, it drops the session.
func (j *JobJoin) explainFailure(err error) error {
	switch code := slotRefusal(err); code {
	case wire.CodeLinkBusy:
		return ErrLinkBusy
	case wire.CodeLinkUnknown:
		return j.refusal(ErrLinkUnknown, refusalTexts[code]+", so it was cancelled, or its host's daemon is not running")
	case wire.CodeLinkExpired:
		return j.refusal(ErrLinkRefused, refusalTexts[code])
	}
	s := j.session
	j.session = nil
	switch statusOf(err) {
	case http.StatusTooManyRequests:
		return fmt.Errorf("%w: %w", ErrRateLimited, err)
	case http.StatusUnauthorized: // a restore has dropped the enrolment, or else the next one is refused with a reason
		return fmt.Errorf("%w at %s: it no longer knows this job", ErrRelayDown, s.url)
	}
	return s.markOutage(err)
}

func (j *JobJoin) refusal(kind error, reason string) error {
	return fmt.Errorf("%w: %s: for a new link, run agentmbx pair --jobs %d on %s, with an invite for jobs on a private relay",
		kind, reason, j.link.Host.Jobs, j.link.Host.Name)
}
