package doctor

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/agentmbx/agentmbx/relay/client"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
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
		fix := fmt.Sprintf("make another with agentmbx pair --jobs %d, with a new invite on a private relay; give it to the pipeline; and run agentmbx pair --cancel %s", l.Jobs, l.ID())
		switch problem := c.findJobLinkProblem(ctx, l, r); {
		case problem == problemOldRelay:
			c.fail("jobs", name+" admits no job, because "+problem, "have its operator upgrade it; the link then works again")
		case problem != "":
			c.fail("jobs", name+" admits no job, because "+problem, fix)
		case left <= jobLinkNotice:
			c.warn("jobs", name+" expires in "+display.Approx(left), fix)
		case l.RelayURL != r.URL:
			c.warn("jobs", name+" works only while the relay is still reachable at "+display.Line(l.RelayURL), fix)
		default:
			c.ok("jobs", fmt.Sprintf("%s admits %s at once, and expires in %s", name, display.Plural(l.Jobs, "job"), display.Approx(left)))
		}
	}
	return nil
}

// findJobLinkProblem returns why jobs cannot use a link, or "". It uses no text from the relay.
func (c *checker) findJobLinkProblem(ctx context.Context, l hostdb.PairOffer, r *hostdb.Relay) (problem string) {
	switch {
	case c.now.UnixMilli() >= l.Expires:
		return "it has expired"
	case !l.IsOpen(c.now.UnixMilli()):
		return "this host's clock is earlier than the link's creation"
	case r.Key.IsZero() || r.Key.Fingerprint() != l.Relay:
		return "it names another relay key than the one that this host uses"
	case c.opts.Client == nil || c.keys == nil || c.config.Host == "":
		return ""
	}
	err := c.withRelay(ctx, r, func(ctx context.Context, relay *client.Client, info client.Info) error {
		if !info.Features.Jobs {
			problem = problemOldRelay
			return nil
		}
		_, err := relay.CheckJobInvite(ctx, client.Caller{Host: c.config.Host, Key: c.keys.Key}, l.InviteID)
		return err
	})
	status, responded := errors.AsType[*client.StatusError](err)
	switch {
	case responded && status.ReasonCode == wire.ReasonBadInvite && l.InviteID == "":
		return "the relay now requires an invite"
	case responded && status.ReasonCode == wire.ReasonBadInvite:
		return "the relay refuses its invite " + l.InviteID
	case responded && status.Status == http.StatusForbidden:
		return "the relay enrols no jobs"
	case err != nil:
		c.info("jobs", "could not ask the relay whether the job link "+l.ID()+" works: "+askFailure(err), "")
	}
	return problem
}
