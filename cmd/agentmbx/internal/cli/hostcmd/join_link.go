package hostcmd

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	mathrand "math/rand/v2"
	"os"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/host"
	"github.com/agentmbx/agentmbx/relay/util/backoff"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/wire"
)

const (
	approvalPoll = 3 * time.Second
	replyPoll    = 500 * time.Millisecond
	replyWait    = 4 * time.Second // two ticks of the inviting host's daemon
)

// createHostFor creates the host that a link needs, unless the home has one.
func createHostFor(ctx context.Context, e cmdutil.Streams, home *homeFlag, link wire.Link, name string) error {
	o, err := home.hostOptions()
	if err != nil {
		return err
	}
	replaces := ""
	if link.Host != nil {
		replaces = link.Host.Replaces
	}
	if replaces != "" && name != "" && wire.FoldName(name) != wire.FoldName(replaces) {
		return errkind.Usage(fmt.Errorf("the link is for a host named %s: omit --name", replaces))
	}
	if name != "" && !wire.ValidHostName(name) {
		return badHostName(name)
	}
	h, err := host.Open(ctx, o)
	if err == nil {
		if name != "" && wire.FoldName(name) != wire.FoldName(h.Name()) {
			err = h.Rename(ctx, name)
		}
		if errors.Is(err, host.ErrExists) {
			err = fmt.Errorf("%s: %w, named %s: omit --name, or choose another folder with --home", o.Home, host.ErrExists, h.Name())
		}
		return errors.Join(err, h.Close())
	}
	if !errors.Is(err, host.ErrNoHome) {
		return fmt.Errorf("%s: %w", o.Home, err)
	}
	name = cmp.Or(replaces, name)
	machine, _ := os.Hostname() // createHost reports a failure
	if chosen := cmp.Or(name, deriveHostName(machine)); link.Host != nil && wire.FoldName(chosen) == wire.FoldName(link.Host.Name) {
		if name != "" {
			return errkind.Usage(fmt.Errorf("--name is %s, which is the name of the other host: choose a different one", name))
		}
		name = chosen[:min(len(chosen), 35)] + "-" + strings.ToLower(rand.Text()[:4])
	}
	return createHost(ctx, e, o, name)
}

// joinLink uses a link. Once the relay has admitted this host, it waits briefly
// for the inviting host's reply.
func joinLink(ctx context.Context, e cmdutil.Streams, h *host.Host, dir string, link wire.Link, timeout *time.Duration) (*cmdutil.Result, error) {
	self := initOutput{Host: h.Name(), Fingerprint: h.Key().Fingerprint(), Key: h.Key(), Home: dir}
	confirmed, err := joinWhenAdmitted(ctx, e, h, joinStepFor(h, link), joinWait{timeout: timeout})
	if errors.Is(err, host.ErrUnchecked) { // a container must start during an outage too
		e.Advise("warning: " + display.OneLine(err))
		confirmed, err = true, nil
	}
	if errors.Is(err, host.ErrAccountRefused) {
		err = fmt.Errorf("%w (then run agentmbx join again: this attempt did not use the link)", err)
	} else if errors.Is(err, host.ErrNotEnrolled) {
		err = fmt.Errorf("%w; run agentmbx join again once the relay admits it", err)
	}
	if err != nil {
		return nil, err
	}
	out := joinOutput{Enrolled: &self, Relay: h.RelayURL()}
	lines := []string{fmt.Sprintf("relay  %s (%s)", out.Relay, link.Fingerprint), fmt.Sprintf("host   enrolled as %s (%s)", self.Host, self.Fingerprint)}
	if link.Host == nil {
		return cmdutil.Advice(out, append(lines, "next   agentmbx pair, to pair another machine with this one; agentmbx daemon, to send and receive")...), nil
	}
	if _, err := checkDaemonVersion(ctx, e, h); err != nil {
		return nil, err
	}
	for end := time.Now().Add(replyWait); !confirmed && err == nil && time.Now().Before(end) && backoff.Sleep(ctx, replyPoll) == nil; {
		confirmed, err = h.JoinLink(ctx, link)
	}
	if errors.Is(err, host.ErrLinkRefused) { // after any other failure, the daemon fetches the reply
		return nil, err
	}
	inviter, err := findPeer(context.WithoutCancel(ctx), h, link.Host.Name) // it may have rotated the link's key
	if err != nil {
		return nil, err
	}
	out.Host, out.Fingerprint, out.Pending = link.Host.Name, cmp.Or(inviter.Fingerprint, link.Host.Key.Fingerprint()), !confirmed
	peer := fmt.Sprintf("peer   paired with %s (%s)", out.Host, out.Fingerprint)
	if out.Pending {
		peer = fmt.Sprintf("peer   pairing with %s (%s); its daemon must run before %s to confirm", out.Host, out.Fingerprint, link.Host.Expires.Local().Format(expiryLayout))
	}
	lines = append(lines, peer)
	out.Group = link.Host.Uses > 0
	if out.Group {
		lines = append(lines, fmt.Sprintf("group  %s is the introducer: it can add peers to this host, and remove those that it added", out.Host))
	}
	return cmdutil.Advice(out, append(lines, "next   agentmbx daemon, to send and receive")...), nil
}

// joinWait says how long a join is repeated.
type joinWait struct {
	timeout  *time.Duration // nil means no limit
	forRelay bool           // also wait for a relay that is down from the start
}

// joinStep is one attempt at a join.
type joinStep func(context.Context) (confirmed bool, err error)

func joinStepFor(h *host.Host, link wire.Link) joinStep {
	return func(ctx context.Context) (bool, error) { return h.JoinLink(ctx, link) }
}

// joinWhenAdmitted repeats a join while it needs approval or is rate-limited.
func joinWhenAdmitted(ctx context.Context, e cmdutil.Streams, h *host.Host, join joinStep, wait joinWait) (confirmed bool, err error) {
	started, shown := time.Now(), ""
	for {
		confirmed, err = join(ctx)
		notice, pause := shown, approvalPoll
		switch {
		case ctx.Err() != nil:
			return confirmed, err
		case errors.Is(err, host.ErrAwaitingApproval):
			notice = fmt.Sprintf("%s is waiting for approval; its fingerprint is %s\nAsk the relay's operator to run:\n  agentmbx relay admin hosts approve %[2]s", h.Name(), h.Key().Fingerprint())
		case errors.Is(err, host.ErrRateLimited):
			notice = cmp.Or(shown, "the relay is limiting requests from this address; waiting, usually for up to a minute")
			pause += mathrand.N(approvalPoll) // spreads out machines that started together
		case errors.Is(err, host.ErrRelayDown) && wait.forRelay:
			notice = cmp.Or(shown, cmdutil.Printable(display.OneLine(noteSandbox(err)))+"; will retry")
			pause += mathrand.N(approvalPoll)
		case errors.Is(err, host.ErrRelayUnusable) && shown != "" && !wait.forRelay: // the relay may restart during a long wait
		default:
			return confirmed, err
		}
		if notice != shown {
			fmt.Fprintln(e.Err, notice)
			shown = notice
		}
		if wait.timeout != nil {
			pause = min(pause, *wait.timeout-time.Since(started))
		}
		if pause <= 0 || backoff.Sleep(ctx, pause) != nil {
			return false, err
		}
	}
}
