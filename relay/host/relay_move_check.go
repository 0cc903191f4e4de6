package host

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/client"
	"github.com/agentmbx/agentmbx/relay/host/account"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/internal/timeouts"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Timeouts of the check of a new URL. The pass waits for it.
const (
	proofTimeout     = 5 * time.Second // also for any later request that makes no progress
	moveCheckTimeout = 20 * time.Second
)

// newURL is a URL to which a host may move.
type newURL struct {
	url string
	// prove fetches the relay's signed statement of its URL.
	prove func(context.Context, *client.Client) (wire.Move, error)
	// mayEnrol allows rotations and an enrolment through url, because the current URL has failed.
	mayEnrol bool
}

// checkNewURL returns the relay's proof if the pinned key names to.url as its own there, and
// this host's requests work there. It sends nothing but a nonce before it has the proof.
func (s *session) checkNewURL(ctx context.Context, to newURL) (proof wire.Move, err error) {
	if strings.HasPrefix(s.url, "https:") && !strings.HasPrefix(to.url, "https:") {
		return proof, errors.New("a host never moves from HTTPS to HTTP")
	}
	if err := s.checkSignIn(); err != nil {
		return proof, err
	}
	trial := s.clone() // its state stays under the current URL
	trial.client, err = client.New(to.url, client.Options{Now: s.now, Transport: s.opts.Transport, Version: s.opts.Version, Timeout: timeouts.Of(proofTimeout)})
	if err != nil {
		return proof, err
	}
	defer trial.client.Close()
	ctx, cancel := context.WithTimeout(ctx, timeouts.Of(moveCheckTimeout))
	defer cancel()
	proofCtx, cancelProof := context.WithTimeout(ctx, timeouts.Of(proofTimeout))
	defer cancelProof()
	if proof, err = to.prove(proofCtx, trial.client); err != nil {
		return proof, err
	}
	if proof.URL != to.url {
		return proof, errors.New("the relay there announces another URL")
	}
	if err := trial.checkRequests(ctx, to.mayEnrol); err != nil {
		return proof, fmt.Errorf("the relay responds there, but this host's requests fail: %w", err)
	}
	return proof, nil
}

// checkSignIn returns an error if there is a sign-in that finishMove could not read.
func (s *session) checkSignIn() error {
	if _, err := account.ReadRecord(s.opts.Home); !errors.Is(err, account.ErrNoRecord) && !errors.Is(err, account.ErrBadRecord) {
		return err
	}
	return nil
}

// checkRequests returns nil if this host can exchange mail and begin an enrolment through s.client.
func (s *session) checkRequests(ctx context.Context, mayEnrol bool) error {
	info, err := s.client.Info(ctx, nil)
	if err != nil {
		return err
	}
	if info.RelayKey != s.relayKey {
		return errors.New("they reach a relay with another key")
	}
	s.epoch, s.published.features = info.Epoch, info.Features
	err = s.checkSigned(ctx)
	if mayEnrol && statusOf(err) == http.StatusUnauthorized {
		err = s.enrolAndCheck(ctx, info)
	}
	if statusOf(err) == http.StatusUnauthorized {
		return fmt.Errorf("%w (a proxy must pass on the x-mbx-* headers, the path, the query and the body unchanged)", err)
	}
	if err != nil {
		return err
	}
	_, err = s.client.Challenge(ctx, s.relayCaller())
	if status, ok := errors.AsType[*client.StatusError](err); ok && status.Code == "RATE" {
		return nil // it reached the relay; many hosts may be moving from one address
	}
	return err
}

func (s *session) checkSigned(ctx context.Context) error {
	return s.client.CheckSigned(ctx, s.relayCaller(), s.epoch, s.url)
}

// enrolAndCheck makes this host's key known to the relay and repeats checkSigned, because a
// relay refuses an unknown key just as it refuses a damaged request.
func (s *session) enrolAndCheck(ctx context.Context, unsigned client.Info) error {
	r, err := s.db.Load(ctx, hostdb.LoadRelay, s.url)
	if err != nil {
		return err
	}
	if err := s.detectRestore(ctx, r, unsigned); err != nil {
		return err
	}
	if _, err := s.sendRotations(ctx, false); err != nil {
		return err
	}
	link, err := s.db.Load(ctx, hostdb.LoadLink, s.url)
	if err != nil {
		return err
	}
	refusal := s.checkSigned(ctx)
	if link.Enrolled || statusOf(refusal) != http.StatusUnauthorized {
		return refusal
	}
	if s.transport.tokens.For(s.url) != account.ByNone {
		current, err := s.transport.clientFor(s.url)
		if err != nil {
			return err
		}
		if current.CheckSigned(ctx, s.relayCaller(), s.epoch, s.url) == nil { // so the relay knows the key
			return refusal
		}
		// A hosted relay accepts tokens only for its new URL. This host cannot enrol until it has
		// switched, so it loses nothing by leaving the current one.
		return nil
	}
	if err := s.ensureEnrolled(ctx, nil); err != nil {
		return err
	}
	return s.checkSigned(ctx)
}
