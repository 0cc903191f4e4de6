package hostcmd

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/host"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/input"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// mailboxChoice selects the mailbox of a mail command: the one that the command line names, or
// else the one in MBX_AGENT. Without either, each method has its own default.
type mailboxChoice struct {
	streams cmdutil.Streams
	given   string
}

// bindMailbox adds --mailbox to cmd. fallback describes the default without MBX_AGENT.
func bindMailbox(e cmdutil.Streams, cmd *cobra.Command, fallback string) *mailboxChoice {
	c := &mailboxChoice{streams: e}
	cmdutil.Mailbox.FlagVar(cmd, &c.given, "mailbox", "", "the `mailbox` to use (default MBX_AGENT"+fallback+")")
	return c
}

// The fallbacks of bindMailbox.
const (
	elseOwner  = ", else owner"
	elseHolder = ", else owner or the only one that has the message"
	elseAll    = ", else all"
)

// name returns "" if no mailbox was chosen.
func (c *mailboxChoice) name() (string, error) {
	value := os.Getenv(host.EnvAgent)
	if c.given != "" || value == "" {
		return c.given, nil
	}
	name := wire.FoldName(input.Trim(value))
	if !wire.ValidAgentName(name) {
		return "", errkind.Usage(fmt.Errorf("%s must be a mailbox without @host, such as reviewer: %w", host.EnvAgent, host.ErrBadName))
	}
	return name, nil
}

// orAll defaults to every mailbox.
func (c *mailboxChoice) orAll(ctx context.Context, h *host.Host) (host.View, error) {
	name, err := c.name()
	if err != nil {
		return host.View{}, err
	}
	if name == "" {
		return h.View(), nil
	}
	a := h.Agent(name)
	return a.View, a.CheckMailbox(ctx)
}

// orOwner defaults to owner, with a warning if other mailboxes have open mail.
func (c *mailboxChoice) orOwner(ctx context.Context, h *host.Host) (host.Agent, error) {
	name, err := c.name()
	if name != "" || err != nil {
		return h.Agent(name), err
	}
	boxes, err := h.MailboxesWithOpenMail(ctx)
	c.warnOfOthers("there is open mail in", boxes)
	return h.Agent("owner"), err
}

// orHolder defaults to the mailbox that holds the message id. If several do, it takes owner, with a warning.
func (c *mailboxChoice) orHolder(ctx context.Context, h *host.Host, id string) (host.Agent, error) {
	name, err := c.name()
	if name != "" || err != nil {
		return h.Agent(name), err
	}
	fullID, err := h.View().ReceivedID(ctx, id)
	if err != nil && !errors.Is(err, host.ErrNoMessage) {
		return host.Agent{}, err
	}
	boxes, err := h.MailboxesWith(ctx, fullID)
	switch {
	case err != nil:
		return host.Agent{}, err
	case len(boxes) == 0:
		return host.Agent{}, errkind.NotFound(fmt.Errorf("no message %s here: see agentmbx inbox --all", id))
	case slices.Contains(boxes, "owner"):
		c.warnOfOthers("the message is also in", boxes)
		return h.Agent("owner"), nil
	case len(boxes) > 1:
		return host.Agent{}, errkind.Usage(fmt.Errorf("%s is in %s: choose one with --mailbox or MBX_AGENT", id, strings.Join(boxes, " and ")))
	}
	return h.Agent(boxes[0]), nil
}

func (c *mailboxChoice) warnOfOthers(what string, boxes []string) {
	const maxListed = 10
	others := slices.DeleteFunc(boxes, func(name string) bool { return name == "owner" })
	if n := len(others); n > maxListed {
		others = append(others[:maxListed], fmt.Sprintf("and %d more", n-maxListed))
	}
	if len(others) > 0 {
		fmt.Fprintf(c.streams.Err, "warning: using the mailbox owner, but %s %s: choose one with --mailbox or MBX_AGENT\n", what, strings.Join(others, ", "))
	}
}

// serveMailbox creates the chosen mailbox for a command that keeps running, and calls ready with its
// address and the host's folder. It returns the mailbox's name.
func (f *homeFlag) serveMailbox(ctx context.Context, mailbox *mailboxChoice, ready func(address, dir string) error) (string, error) {
	name, err := mailbox.name()
	if err != nil {
		return "", err
	}
	if name == "" {
		return "", errkind.Usage(errors.New("name the agent's mailbox with --mailbox or MBX_AGENT"))
	}
	return name, f.withHost(ctx, nil, func(h *host.Host, dir string) error {
		if err := h.AddMailbox(ctx, name, nil); err != nil {
			return err
		}
		return ready(name+"@"+h.Name(), dir)
	})
}
