package doctor

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/agentmbx/agentmbx/relay/client"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdir"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// jobLinkNotice is how long before its end a job link causes a warning.
const jobLinkNotice = 30 * 24 * time.Hour

const problemOldRelay = "the relay is older than 0.13.0"

// checkJobLinks fails for each job link that no longer works, and warns of those that end soon
// or name an address that the relay has left.
func (c *checker) checkJobLinks(ctx context.Context, t *hostdb.Tx) error {
	p, errPairings := hostdb.LoadPairings(t)
	r, errRelay := hostdb.LoadRelay(t, c.relayURL())
	if err := errors.Join(errPairings, errRelay); err != nil {
		return err
	}
	for _, l := range p.JobLinks() {
		name, left := "the job link "+l.ID(), time.UnixMilli(l.Expires).Sub(c.now)
		fix := adviseOnRenewal(l, hostdb.MaxOpenOffers-p.OpenOffers(t.Now))
		problem, errAsk := c.findJobLinkProblem(ctx, l, r)
		if errAsk != nil {
			c.info("jobs", "could not ask the relay whether "+name+" works: "+askFailure(errAsk), "")
		}
		switch {
		case problem == problemOldRelay:
			c.fail("jobs", name+" admits no job, because "+problem, "have its operator upgrade it; the link then works again")
		case problem != "":
			c.fail("jobs", name+" admits no job, because "+problem, fix)
		case left <= jobLinkNotice:
			c.warn("jobs", name+" expires in "+display.Approx(left), fix)
		case l.RelayURL != r.URL:
			c.warn("jobs", name+" works only while the relay is still reachable at "+display.Line(l.RelayURL), fix)
		case errAsk == nil:
			c.ok("jobs", fmt.Sprintf("%s admits %s at once, and expires in %s", name, display.Plural(l.Jobs, "job"), display.Approx(left)))
		}
	}
	return nil
}

// adviseOnRenewal returns the steps to replace a link. Both links work for a while if the free slots allow that.
func adviseOnRenewal(l hostdb.PairOffer, free int) string {
	if free < l.Jobs {
		return fmt.Sprintf("run agentmbx pair --cancel %s to free its slots; make another with agentmbx pair --jobs %d, with a new invite on a private relay; and give it to the pipeline", l.ID(), l.Jobs)
	}
	return fmt.Sprintf("make another with agentmbx pair --jobs %d, with a new invite on a private relay; give it to the pipeline; and run agentmbx pair --cancel %s", l.Jobs, l.ID())
}

// findJobLinkProblem returns why jobs cannot use a link, or "". It uses no text from the relay. An
// error means that the relay could not be asked.
func (c *checker) findJobLinkProblem(ctx context.Context, l hostdb.PairOffer, r *hostdb.Relay) (problem string, err error) {
	switch {
	case c.now.UnixMilli() >= l.Expires:
		return "it has expired", nil
	case !l.IsOpen(c.now.UnixMilli()):
		return "this host's clock is earlier than the link's creation", nil
	case r.Key.IsZero() || r.Key.Fingerprint() != l.Relay:
		return "it names another relay key than the one that this host uses", nil
	case c.opts.Client == nil || c.keys == nil || c.config.Host == "":
		return "", nil
	}
	err = c.withRelay(ctx, r, func(ctx context.Context, relay *client.Client, info client.Info) (err error) {
		switch {
		case info.RelayKey != r.Key:
			problem = "it names another relay key than the one that the relay presents"
		case !info.Features.Jobs:
			problem = problemOldRelay
		default:
			_, err = relay.CheckJobInvite(ctx, client.Caller{Host: c.config.Host, Key: c.keys.Key}, l.InviteID)
		}
		return err
	})
	status, responded := errors.AsType[*client.StatusError](err)
	switch {
	case responded && status.ReasonCode == wire.ReasonBadInvite && l.InviteID == "":
		return "the relay now requires an invite", nil
	case responded && status.ReasonCode == wire.ReasonBadInvite:
		return "the relay refuses its invite " + l.InviteID, nil
	case responded && status.Status == http.StatusForbidden:
		return "the relay enrols no jobs", nil
	}
	return problem, err
}

// ignoresJobLinks reports whether a running daemon is older than 0.13.0.
func ignoresJobLinks(d *hostdir.Daemon) bool {
	if d == nil {
		return true
	}
	var minor int
	_, err := fmt.Sscanf(d.Version, "0.%d", &minor)
	return err == nil && minor < 13
}
