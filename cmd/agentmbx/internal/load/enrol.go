package load

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/agentmbx/agentmbx/relay/client"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// enrolment tracks the progress of enrolling the hosts.
type enrolment struct {
	mu        sync.Mutex
	hosts     int
	waited    time.Duration // total time spent waiting for the rate limit
	announced bool
}

const (
	enrolConcurrency = 4
	enrolPause       = 5 * time.Second // after a 429; the relay's rate window is one minute
)

// enrolAll enrols all hosts and publishes the targets' encryption keys.
func (r *loadRun) enrolAll(ctx context.Context) error {
	var list []*Host
	for _, s := range r.senders {
		list = append(list, s.Host)
	}
	for _, t := range r.targets {
		list = append(list, t.Host)
	}
	began := time.Now()
	r.countEnrolled(0, len(list), began)
	g, each := errgroup.WithContext(ctx)
	g.SetLimit(enrolConcurrency)
	for i, h := range list {
		g.Go(func() error {
			if each.Err() != nil {
				return each.Err()
			}
			if err := r.enrolOne(each, h); err != nil {
				return err
			}
			if i >= len(r.senders) {
				if err := r.publishEncKey(each, h); err != nil {
					return err
				}
			}
			r.countEnrolled(1, len(list), began)
			return nil
		})
	}
	err := g.Wait()
	switch {
	case r.guard.blockedConnection():
		err = r.guard.refusedError()
	case ctx.Err() != nil:
		err = fmt.Errorf("interrupted while enrolling hosts: %w", ctx.Err())
	}
	if err != nil && r.enrolment.hosts > 0 {
		return fmt.Errorf("%w; %s named %s… %s enrolled", err, display.Plural(r.enrolment.hosts, "host"), r.hostPrefix(), display.Agree(r.enrolment.hosts, "remains", "remain"))
	}
	return err
}

// countEnrolled adds n hosts and shows the total under one lock, so that each total is shown once.
func (r *loadRun) countEnrolled(n, of int, began time.Time) {
	r.enrolment.mu.Lock()
	defer r.enrolment.mu.Unlock()
	r.enrolment.hosts += n
	if r.Show != nil {
		r.Show(Progress{Phase: "enrol", Hosts: r.enrolment.hosts, Of: of, Elapsed: time.Since(began)})
	}
}

// enrolOne enrols a host, and waits and retries if it is rate limited.
func (r *loadRun) enrolOne(ctx context.Context, h *Host) error {
	for {
		challenge, err := r.client.Challenge(ctx, h.caller())
		if err == nil {
			err = r.client.Enrol(ctx, h.caller(), "", challenge, nil)
		}
		var s *client.StatusError
		switch {
		case err == nil:
			return nil
		case !errors.As(err, &s):
			return err
		case s.Status == http.StatusTooManyRequests:
			if err := r.waitForRate(ctx); err != nil {
				return err
			}
		case s.Status == http.StatusForbidden && s.Code == "DENIED":
			return fmt.Errorf("%w: the relay requires accounts or denies the test hosts: use a relay with MBX_RELAY_AUTHORITY=host-key", err)
		case s.Code == "FULL":
			return fmt.Errorf("%w: restart the relay with a higher %s or %s", err, limitVariable("enrolments"), limitVariable("open_challenges"))
		default:
			return err
		}
	}
}

// waitForRate pauses before the next enrolment attempt. It fails once the total wait
// reaches Config.Enrol.
func (r *loadRun) waitForRate(ctx context.Context) error {
	t := &r.enrolment
	t.mu.Lock()
	announced, over := t.announced, t.waited >= r.Enrol*enrolConcurrency
	t.announced = true
	t.waited += enrolPause
	t.mu.Unlock()
	if over {
		return fmt.Errorf("waited more than %s for the relay's enrolment rate limit: start it with %s, or use fewer hosts", r.Enrol, limitSetting("enrol_per_minute", enrolPerMinute))
	}
	if !announced {
		r.Say(fmt.Sprintf("waiting for the relay's enrolment rate limit (%s avoids this)", limitSetting("enrol_per_minute", enrolPerMinute)))
	}
	return r.Pause(ctx, enrolPause)
}

// publishEncKey publishes a host's encryption key, as a real recipient does.
func (r *loadRun) publishEncKey(ctx context.Context, h *Host) error {
	now := time.Now()
	ad, sig := wire.MakeEncAd(h.Key, h.Name, h.Enc.Public(), now, now.Add(wire.EncAdLifetime))
	return r.client.PublishEncAd(ctx, h.caller(), ad, sig)
}
