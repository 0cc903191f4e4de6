package hostcmd

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/host"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/input"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// linkList is what `pair --list --json` prints.
type linkList struct {
	Links []host.LinkInfo `json:"links"`
}

func listLinks(ctx context.Context, h *host.Host) (*cmdutil.Result, error) {
	links, err := h.Links(ctx)
	return cmdutil.Render(linkList{links}, printLinks), err
}

func printLinks(e cmdutil.Streams, l linkList) error {
	if len(l.Links) == 0 {
		return cmdutil.PrintLines(e.Err, "no link is open")
	}
	return cmdutil.PrintTable(e.Out, "ID\tKIND\tCREATED\tEXPIRES\tSTATE", l.Links, func(link host.LinkInfo) []string {
		return []string{link.ID, link.Kind, wire.FormatTime(link.CreatedAt), wire.FormatTime(link.ExpiresAt), describeLinkState(link)}
	})
}

func describeLinkState(link host.LinkInfo) string {
	switch {
	case !link.ExpiresAt.After(time.Now()):
		return "expired"
	case link.Kind == host.LinkForJobs:
		return fmt.Sprintf("%d of %s running", len(link.Jobs), display.Plural(link.Slots, "job"))
	case link.Replaces != "":
		return "replaces " + link.Replaces
	}
	return display.Plural(link.Slots, "use") + " left"
}

// linkIDArgs accepts one ID after --cancel. Its errors quote no link or token.
func linkIDArgs(cmd *cobra.Command, args []string) error {
	const longestQuoted = 16
	for _, arg := range args {
		_, notToken := wire.NormalizeToken(arg)
		if word := input.Trim(arg); word == "" || len(word) > longestQuoted || notToken == nil {
			return errors.New("the only argument is the ID of one link, with --cancel: see agentmbx pair --list")
		}
	}
	if cancels, _ := cmd.Flags().GetBool("cancel"); !cancels { // the flag exists
		return cmdutil.NoArgs(cmd, args)
	}
	return cmdutil.NArgs(0, 1, "")(cmd, args)
}

// cancelledLinks is what `pair --cancel --json` prints.
type cancelledLinks struct {
	Links  int      `json:"links"`
	Tokens int      `json:"tokens"`
	Jobs   []string `json:"jobs,omitempty"` // those of the cancelled links, which stay paired until they end
}

// cancelLinks cancels the link with the ID in args, or else all links and tokens.
func cancelLinks(ctx context.Context, e cmdutil.Streams, h *host.Host, args []string) (*cmdutil.Result, error) {
	var out cancelledLinks
	var text string
	var links []host.LinkInfo
	if len(args) == 1 {
		link, err := h.CancelLink(ctx, input.Trim(args[0]))
		if err != nil {
			return nil, err
		}
		links, out.Links, text = append(links, link), 1, "cancelled the link "+link.ID
	} else {
		var err error
		if links, err = h.Links(ctx); err != nil {
			return nil, err
		}
		if out.Links, out.Tokens, err = h.CancelPairing(ctx); err != nil {
			return nil, err
		}
		text = fmt.Sprintf("cancelled %s and %s", display.Plural(out.Links, "link"), display.Plural(out.Tokens, "token"))
	}
	for _, link := range links {
		out.Jobs = append(out.Jobs, link.Jobs...)
		if link.Kind == host.LinkForJobs {
			e.Advise("No further job can use the job link " + link.ID + ".")
		}
		if link.InviteID != "" {
			e.Advise("Its invite " + link.InviteID + " stays open. Unless another link has it, ask the relay's operator to revoke it.")
		}
	}
	if len(out.Jobs) > 0 {
		e.Advise("These jobs stay paired until they end: " + strings.Join(out.Jobs, ", ") + ". If the link has leaked, run agentmbx peers remove NAME for each.")
	}
	return cmdutil.Lines(out, text), nil
}
