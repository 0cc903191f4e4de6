package hostcmd

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/relay/host"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/input"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// signalGrace is how long a job may use the relay after a signal. GitHub allows 7.5 seconds in all.
const signalGrace = 6 * time.Second

// job is `send --join`, which sends one message from a temporary host.
type job struct {
	*sender
	from *mailboxChoice
	name string
	link wire.Link

	mayHaveLeft bool // some host may get the message
}

// bindJob adds --join and --name to the command of s.
func bindJob(s *sender, from *mailboxChoice) {
	j, cmd := &job{sender: s, from: from}, s.cmd
	cmd.Flags().BoolVar(&s.wait.isJob, "join", false, "join with the link in MBX_LINK as a temporary host, send, and leave; for a CI job")
	cmdutil.Word.FlagVar(cmd, &j.name, "name", "", "with --join and a group link, the temporary host's `name` (default job- and a random suffix)")
	requireWith(cmd, "name", "join", &s.wait.isJob)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if !s.wait.isJob {
			return s.run(cmd.Context(), args)
		}
		if err := j.readInput(); err != nil {
			return err
		}
		return j.runInTemporaryHome(cmd.Context(), args)
	}
}

// readInput reads and checks what it can before the job spends a use of its link.
func (j *job) readInput() (err error) {
	if j.cmd.Flags().Changed("home") {
		return errkind.Usage(errors.New("--join uses a temporary home: omit --home"))
	}
	if slices.ContainsFunc(j.draft.To, func(to string) bool { return strings.Contains(to, wire.LinkPrefix) }) {
		return errkind.Usage(fmt.Errorf("a link is secret, so it cannot be an argument: put it in %s", config.EnvLink))
	}
	if !j.cmd.Flags().Changed("name") {
		j.name = "job-" + strings.ToLower(rand.Text()[:8])
	}
	if !wire.ValidHostName(j.name) {
		return badHostName(j.name)
	}
	text := input.Trim(os.Getenv(config.EnvLink))
	if text == "" || text == "-" { // readLink would read standard input, which may have the body
		return errkind.Usage(fmt.Errorf("--join requires a link in %s: create one with agentmbx pair --jobs 5 on the recipient's host", config.EnvLink))
	}
	isInviteToken := strings.Contains(text, wire.InvitePrefix)
	if j.link, err = readLink(j.Streams, text); err != nil && !isInviteToken {
		return fmt.Errorf("%s: %w", config.EnvLink, err)
	}
	switch {
	case err != nil, j.link.Host == nil:
		return errkind.Usage(fmt.Errorf("%s is only an invite to a relay: on the recipient's host, add it to a link with agentmbx pair --jobs 5 --invite INVITE", config.EnvLink))
	case j.link.Host.Replaces != "":
		return errkind.Usage(fmt.Errorf("%s is a link that replaces %s: create another with agentmbx pair --jobs 5", config.EnvLink, j.link.Host.Replaces))
	case j.usesJobLink():
		if err := j.applyJobLinkRules(); err != nil {
			return err
		}
	}
	if j.draft.From, err = j.from.name(); err != nil {
		return err
	}
	j.wait.untilSent = true
	return j.completeDraft()
}

func (j *job) runInTemporaryHome(ctx context.Context, args []string) error {
	ctx, stop := cmdutil.SurviveSignals(ctx)
	defer stop()
	exitCtx, cancel := withGrace(ctx, signalGrace)
	defer cancel()
	retryGrace := signalGrace
	if j.usesJobLink() {
		retryGrace -= jobWithdrawReserve
	}
	retryCtx, endRetries := withGrace(ctx, retryGrace)
	defer endRetries()

	dir, err := os.MkdirTemp("", "agentmbx-job-")
	if err != nil {
		return fmt.Errorf("create a temporary home: %w", err)
	}
	defer func() {
		if err := os.RemoveAll(dir); err != nil {
			j.Advise("warning: cannot delete the temporary home: " + display.OneLine(err))
		}
	}()
	j.home.dir, j.home.isSet, j.home.temporary = dir, true, true
	if err := j.createHost(exitCtx); err != nil {
		return hostError(err)
	}
	return j.home.withHost(exitCtx, nil, func(h *host.Host, _ string) error {
		if err := j.tryDraft(exitCtx, h); err != nil {
			return err
		}
		err := j.joinAndSend(ctx, h, args)
		exit := jobExit{Streams: j.Streams, host: h, introducer: j.link.Host.Name, hasTask: j.mayHaveLeft && !j.answered, hasDeadline: j.usesJobLink()}
		if j.wait.on && j.sent.ID != "" && !j.answered {
			exit.stopTask(ctx, exitCtx, j.sent.ID)
		}
		exit.leave(exitCtx, retryCtx, err)
		return err
	})
}

// withGrace returns a context that ends some time after ctx.
func withGrace(ctx context.Context, grace time.Duration) (context.Context, context.CancelFunc) {
	later, cancel := context.WithCancel(context.WithoutCancel(ctx))
	stop := context.AfterFunc(ctx, func() { time.AfterFunc(grace, cancel) })
	return later, func() {
		stop()
		cancel()
	}
}

func (j *job) createHost(ctx context.Context) error {
	if !j.usesJobLink() {
		return createHostFor(ctx, j.Streams, j.home, j.link, j.name)
	}
	o, err := j.home.hostOptions()
	if err != nil {
		return err
	}
	return host.InitJob(ctx, o)
}

// tryDraft sends the draft while the temporary host has no peer. That finds any fault in its content
// and its recipients. It leaves out the sender's mailbox, which a recipient's name could then match.
func (j *job) tryDraft(ctx context.Context, h *host.Host) error {
	trial := *j.draft
	trial.From, trial.To = "", []string{"owner"}
	if _, err := h.Send(ctx, trial); err != nil {
		return explainBadSubject(err)
	}
	for _, to := range j.draft.To {
		if introducer := j.link.Host.Name; wire.FoldName(input.Trim(to)) == wire.FoldName(introducer) {
			return errkind.Usage(fmt.Errorf("%s is a host: did you mean owner@%[1]s?", introducer))
		}
		_, err := h.Send(ctx, host.Draft{To: []string{to}, Subject: trial.Subject})
		_, target, hasHost := wire.SplitAddress(input.Trim(to))
		isElsewhere := hasHost && wire.FoldName(target) != wire.FoldName(j.link.Host.Name)
		switch {
		case j.usesJobLink() && isElsewhere && errors.Is(err, host.ErrNoPeer):
			return errkind.Errorf(errkind.ErrNotFound, "nothing was sent: a job can mail only %s, which made its link, and not %s", j.link.Host.Name, target)
		case err == nil && input.Trim(to) != "*":
			return fmt.Errorf("nothing was sent: %s is a mailbox of the temporary host: name the recipient's host, as in owner@%s", to, j.link.Host.Name)
		case err != nil && !errors.Is(err, host.ErrNoPeer):
			return err
		}
	}
	return nil
}

// joinAndSend returns an error with the exit code for a timeout only if the message has left.
func (j *job) joinAndSend(ctx context.Context, h *host.Host, args []string) error {
	began := time.Now()
	if err := j.join(ctx, h); err != nil {
		return failInsteadOfTimeout(fmt.Errorf("nothing was sent: %w", err))
	}
	j.wait.deduct(time.Since(began))
	err := j.deliver(ctx, h, args)
	if j.sent.ID == "" {
		return failInsteadOfTimeout(err)
	}
	j.mayHaveLeft = true
	m, errLoad := j.agent.SentMail(context.WithoutCancel(ctx), j.sent.ID)
	if errLoad != nil {
		return failInsteadOfTimeout(errors.Join(err, errLoad))
	}
	var unsent []string
	for _, r := range m.Routes {
		if r.State == "queued" {
			unsent = append(unsent, r.Host)
		}
	}
	if len(unsent) == 0 {
		return err
	}
	j.Advise("warning: the message has not left for " + strings.Join(unsent, ", ") + ", and no further attempt is made")
	j.mayHaveLeft = len(unsent) < len(m.Routes)
	if anyCouldReply := j.wait.on && j.mayHaveLeft; anyCouldReply {
		return err
	}
	return failInsteadOfTimeout(err)
}

func failInsteadOfTimeout(err error) error {
	if errkind.Of(err) == errkind.ErrTimeout {
		return errkind.With(errkind.ErrFailed, err)
	}
	return err
}

// join uses the link, and waits until its host has accepted this one. Until then, no peer accepts mail from it.
func (j *job) join(ctx context.Context, h *host.Host) error {
	fmt.Fprintf(j.Err, "joining %s as %s\n", j.link.Host.Name, h.Name())
	use := j.joinAsMember
	if j.usesJobLink() {
		use = j.joinAsJob
	}
	err := use(ctx, h)
	switch {
	case ctx.Err() != nil:
		return errors.New("interrupted while joining")
	case errors.Is(err, host.ErrNoMail):
		return fmt.Errorf("%s did not accept this host within %s: its daemon must be running", j.link.Host.Name, j.wait.timeoutText)
	case errors.Is(err, host.ErrRelayDown):
		return fmt.Errorf("gave up after %s: %w", j.wait.timeoutText, err)
	case errors.Is(err, host.ErrInviteRefused), errors.Is(err, host.ErrAwaitingApproval):
		return fmt.Errorf("%w: %s", err, j.adviseOnInvite())
	case err != nil:
		return err
	}
	if peer, err := findPeer(ctx, h, j.link.Host.Name); err != nil || peer.Name != "" {
		return err
	}
	_, err = h.JoinLink(ctx, j.link) // returns the reason for the refusal
	return cmp.Or(err, host.ErrLinkRefused)
}

// joinAsMember uses a plain link or a group link, and waits for the reply.
func (j *job) joinAsMember(ctx context.Context, h *host.Host) error {
	began := time.Now()
	var timeout *time.Duration
	if j.wait.timeout > 0 {
		timeout = &j.wait.timeout
	}
	confirmed, err := joinWhenAdmitted(ctx, j.Streams, h, joinStepFor(h, j.link), joinWait{timeout: timeout, forRelay: true})
	if err == nil && !confirmed {
		wait := j.wait.start(j.Streams, func() (string, error) { return j.link.Host.Name + " to accept this host", nil })
		if timeout != nil {
			wait.Timeout = max(*timeout-time.Since(began), time.Millisecond)
		}
		err = h.WaitForJoins(ctx, *wait)
	}
	return err
}
