package hostcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/host"
	"github.com/agentmbx/agentmbx/relay/host/account"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/input"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func NewRelaySet(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "set [URL]",
		Short: "Use a relay, and pin its key",
		Long: `Use the relay at URL and pin its key. Get the key's fingerprint from the relay's
operator and pass it with --key; otherwise the first key that the relay presents is
pinned. If the key later changes, this host stops using the relay until you confirm
the new key with the operator and set it with --key.

The relay is set even if it is unreachable. Its key is then pinned at the first
contact, and must match --key if you gave one.

If the relay requires approval, the host's daemon asks to enrol and waits until the
operator approves it. With an invite from the operator it enrols immediately; the exit
code is 3 if the relay refuses it. "--invite -" reads the token from standard input,
which keeps it out of the process list.

Without URL, the command uses the relay that the issuer provided at agentmbx login.`,
		Example: `  agentmbx relay set https://relay.example --key 1f3a-09bc-77d0-e214
  agentmbx relay set https://relay.example --invite - < invite.txt
  agentmbx relay set`,
		Args: func(cmd *cobra.Command, args []string) error {
			if slices.ContainsFunc(args, func(arg string) bool {
				return strings.Contains(arg, wire.InvitePrefix) || strings.Contains(arg, wire.LinkPrefix)
			}) {
				return errors.New("an invite token must follow --invite; for a link, run agentmbx join") // the usual error would quote it
			}
			return cmdutil.NArgs(0, 1, "")(cmd, args)
		},
	}
	key := cmdutil.Word.Flag(cmd, "key", "", "`fingerprint` of the relay's key, or the key itself")
	token := cmdutil.Word.Flag(cmd, "invite", "", "invite `token` or link to enrol with, or - to read it from standard input")
	var url string
	var invite wire.Link
	cmdutil.Check(cmd, func(args []string) (err error) {
		if len(args) > 0 {
			if url, err = host.ParseRelayURL(args[0]); err != nil {
				return errkind.Usage(err)
			}
		}
		if *key == "" && cmd.Flags().Changed("key") {
			return errkind.Usage(fmt.Errorf("--key is empty: %w", host.ErrBadRelayKey))
		}
		if cmd.Flags().Changed("invite") {
			invite, err = readInvite(e, *token)
		}
		return err
	})
	return onHost(e, cmd).Report(func(ctx context.Context, h *host.Host, args []string) (_ *cmdutil.Result, err error) {
		if len(args) == 0 {
			url, err = h.AccountRelay()
			if errors.Is(err, account.ErrNoRecord) {
				return nil, errkind.Usage(errors.New("missing the relay's URL: run agentmbx relay set URL, or sign in first with agentmbx login --base-url URL"))
			}
			if err != nil {
				return nil, err
			}
		}
		s, err := h.SetRelay(ctx, url, *key)
		if err != nil {
			return nil, err
		}
		if used := h.RelayURL(); used != s.URL {
			fmt.Fprintf(e.Err, "MBX_RELAY_URL overrides this setting: the relay in use is %s\n", used)
		}
		if s.Fix != "" {
			e.Advise("warning: " + s.Fix)
		}
		text := fmt.Sprintf("relay  %s\nkey    %s\n", s.URL, pinnedKeyText(s))
		if cmd.Flags().Changed("invite") {
			if s.Enrolled, err = h.UseInvite(ctx, s.URL, *invite.Invite); err != nil {
				return nil, fmt.Errorf("the relay is set, but %w", err)
			}
			if s.Enrolled {
				text += fmt.Sprintf("host   enrolled as %s (%s)\n", h.Name(), h.Key().Fingerprint())
			} else {
				text += "host   not enrolled yet: the invite is saved, and agentmbx daemon will use it\n"
			}
		}
		return cmdutil.Textf(s, "%s", e.Suggest(text)), nil
	})
}

// readInvite parses the value of --invite. For "-" it reads standard input. For a token, it
// returns a link that has only the invite.
func readInvite(e cmdutil.Streams, text string) (link wire.Link, err error) {
	hint := "; to read it from a file, use --invite - < FILE"
	if text == "-" {
		if text, err = readSecret(e, "Invite token"); err != nil {
			return link, err
		}
		hint = ""
		if text == "" {
			return link, errkind.Usage(errors.New("standard input is empty: expected an invite token"))
		}
	}
	switch link, err = wire.ParseLink(text); {
	case errors.Is(err, wire.ErrNoLink):
		invite, err := wire.ParseInvite(input.Value([]byte(text)))
		if err != nil {
			return link, errkind.Usage(fmt.Errorf("--invite is %w, or a link%s", err, hint))
		}
		link.Invite = &invite
	case err != nil:
		return link, errkind.Usage(fmt.Errorf("--invite: %w", err))
	case link.Invite == nil:
		return link, errkind.Usage(errors.New("--invite is a link without an invite: ask the relay's operator for one"))
	}
	return link, nil
}

// pinnedKeyText describes which relay key the host trusts, and why.
func pinnedKeyText(s host.RelaySet) string {
	text := ""
	switch {
	case s.Pinned && s.Source == "owner":
		text = s.Fingerprint + " (pinned with --key)"
	case s.Pinned:
		text = s.Fingerprint + " (pinned on first use: confirm it with the relay's operator)"
	case s.Fingerprint != "":
		text = s.Fingerprint + " (expected: no other key will be accepted)"
	default:
		text = "not known yet: the first key that the relay presents will be pinned"
	}
	if !s.Reachable {
		text += "; the relay is unreachable"
	}
	return text
}

// relayUnsetOutput is what `relay unset --json` prints.
type relayUnsetOutput struct {
	RelayURL *string `json:"relay_url"` // the relay still in use, or null
}

func NewRelayUnset(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "unset",
		Short: "Stop using the relay",
		Long: `Stop using the relay. The host keeps its state for that relay, including the pinned
key, so a different key is still refused if you set the same relay again.`,
		Example: `  agentmbx relay unset`,
	}
	return onHost(e, cmd).Report(func(ctx context.Context, h *host.Host, _ []string) (*cmdutil.Result, error) {
		waiting, err := h.WaitingMail(ctx)
		if err != nil {
			return nil, err
		}
		if err := h.UnsetRelay(); err != nil {
			return nil, err
		}
		used := h.RelayURL()
		if used != "" {
			fmt.Fprintf(e.Err, "MBX_RELAY_URL overrides this setting: the relay in use is %s\n", used)
		} else if len(waiting) > 0 {
			fmt.Fprintf(e.Err, "warning: %s, queued here or unconfirmed at the relay, will fail without the LAN or another relay\n", display.Plural(len(waiting), "message"))
		}
		return cmdutil.Lines(relayUnsetOutput{orNull(used)}, "relay  "+cmp.Or(used, "none")), nil
	})
}
