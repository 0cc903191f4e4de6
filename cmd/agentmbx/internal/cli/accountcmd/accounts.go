// Package accountcmd implements "agentmbx accounts".
package accountcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/authority/devissuer"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

func New(e cmdutil.Streams) *cobra.Command {
	return cmdutil.NewGroup(&cobra.Command{
		Use:   "accounts",
		Short: "Run a small accounts issuer for development",
		Long: `Run a small accounts issuer to develop and test a hosted relay. It signs hosts in,
issues tokens and revokes them. It has no web pages or passwords: an account is the
name that you choose when you approve a login.`,
		Example: `  agentmbx accounts dev --dir ./issuer --relay http://127.0.0.1:7374
  agentmbx accounts approve WDJB-MJHT --dir ./issuer --account alice
  agentmbx accounts revoke laptop --dir ./issuer --reason "lost"`,
	}, newAccountsDev(e), newAccountsApprove(e), newAccountsHosts(e), newAccountsRotate(e), newAccountsRevoke(e))
}

// onIssuer returns the builder of a command that calls the issuer running in --dir.
func onIssuer(e cmdutil.Streams, cmd *cobra.Command) cmdutil.Builder[*devissuer.Client] {
	dir := cmdutil.Folder.Flag(cmd, "dir", "", "`folder` of the running issuer, as given to accounts dev")
	cmdutil.Require(cmd, "dir")
	return cmdutil.Builder[*devissuer.Client]{Streams: e, Cmd: cmd, Open: func(_ context.Context, fn func(*devissuer.Client) error) error {
		c, err := devissuer.Dial(*dir)
		if err == nil {
			err = fn(c)
		}
		return issuerError(err)
	}}
}

// issuerError attaches an exit code to an issuer's error.
func issuerError(err error) error {
	switch {
	case errors.Is(err, devissuer.ErrNotFound):
		return errkind.NotFound(err)
	case errors.Is(err, devissuer.ErrBadCall):
		return errkind.Usage(err)
	case errors.Is(err, devissuer.ErrRefused), errors.Is(err, devissuer.ErrInUse):
		return errkind.Refused(err)
	}
	return err
}

func newAccountsApprove(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "approve CODE",
		Short: "Approve or deny a host's login",
		Long: `Approve a host's login. CODE is the code that agentmbx login prints on the host.
Check that the fingerprint this command prints matches the host's.`,
		Example: `  agentmbx accounts approve WDJB-MJHT --dir ./issuer --account alice`,
		Args:    cmdutil.NArgs(1, 1, "the login code"),
	}
	account := cmdutil.Word.Flag(cmd, "account", "dev", "`name` of the account to add the host to")
	org := cmdutil.Word.Flag(cmd, "org", "", "`name` of the account's organisation (default: the account name)")
	deny := cmd.Flags().Bool("deny", false, "deny the login")
	cmd.MarkFlagsMutuallyExclusive("deny", "account")
	cmd.MarkFlagsMutuallyExclusive("deny", "org")
	return onIssuer(e, cmd).Report(func(ctx context.Context, c *devissuer.Client, args []string) (_ *cmdutil.Result, err error) {
		var l devissuer.Login
		if *deny {
			l, err = c.Deny(ctx, args[0])
		} else {
			l, err = c.Approve(ctx, args[0], *account, *org)
		}
		if l.Denied {
			return cmdutil.Lines(l, fmt.Sprintf("denied %s (%s)", l.Host, l.HostFP)), err
		}
		return cmdutil.Lines(l, fmt.Sprintf("approved %s (%s) for account %s", l.Host, l.HostFP, l.Account)), err
	})
}

func newAccountsHosts(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "hosts",
		Short:   "List the hosts that have signed in, and their credentials",
		Example: `  agentmbx accounts hosts --dir ./issuer --json`,
	}
	return onIssuer(e, cmd).Report(func(ctx context.Context, c *devissuer.Client, _ []string) (*cmdutil.Result, error) {
		hosts, err := c.Hosts(ctx)
		return cmdutil.Render(hostList{append([]devissuer.Host{}, hosts...)}, printHosts), err
	})
}

// hostList is the output of "accounts hosts --json".
type hostList struct {
	Hosts []devissuer.Host `json:"hosts"`
}

func printHosts(e cmdutil.Streams, l hostList) error {
	return cmdutil.PrintTable(e.Out, "HOST\tFINGERPRINT\tACCOUNT\tCLIENT\tENROLLED\tREVOKED\tREASON", l.Hosts, func(h devissuer.Host) []string {
		return []string{h.Name, h.HostFP, h.Account, h.ClientID, cmdutil.TimeOrDash(h.EnrolledAt), cmdutil.TimeOrDash(h.RevokedAt), cmp.Or(h.Reason, "-")}
	})
}

func newAccountsRotate(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "rotate",
		Short: "Create a new signing key, or remove the old keys",
		Long: `Create a new signing key. The old keys stay in the key set, so the tokens they signed
remain valid until they expire. --drop removes the old keys instead of creating one.
A relay rejects their tokens after it next fetches the key set.`,
		Example: `  agentmbx accounts rotate --dir ./issuer
  agentmbx accounts rotate --dir ./issuer --drop`,
	}
	drop := cmd.Flags().Bool("drop", false, "remove the old keys from the key set")
	return onIssuer(e, cmd).Report(func(ctx context.Context, c *devissuer.Client, _ []string) (*cmdutil.Result, error) {
		r, err := c.Rotate(ctx, *drop)
		var lines []string
		for _, k := range r.Keys {
			role := "in the set"
			if k.Signs {
				role = "signs"
			}
			lines = append(lines, k.ID+"  "+k.Alg+"  "+role)
		}
		return cmdutil.Render(r, func(e cmdutil.Streams, _ devissuer.Rotated) error {
			if err := cmdutil.PrintLines(e.Out, lines...); err != nil || !*drop {
				return err
			}
			return cmdutil.PrintLines(e.Err, "dropped "+display.Plural(r.Dropped, "key"))
		}), err
	})
}

func newAccountsRevoke(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "revoke HOST|CLIENT_ID",
		Short: "Revoke a host's credentials and notify the relay",
		Long: `Revoke all credentials of a host (by name, fingerprint or ID), or one by its client ID.
The host gets no more tokens, and the relay is notified immediately. Exit code 5 means
that the revocation is stored but the relay could not be notified. The relay then applies
it when it next fetches the deny list, or when you run this command again.`,
		Example: `  agentmbx accounts revoke laptop --dir ./issuer --reason "lost on a train"`,
		Args:    cmdutil.NArgs(1, 1, "a host or a client ID"),
	}
	reason := cmd.Flags().String("reason", "", "`text` shown to the host's owner, at most 200 characters")
	asJSON := cmdutil.JSONFlag(cmd)
	return onIssuer(e, cmd).Run(func(ctx context.Context, c *devissuer.Client, args []string) error {
		r, err := c.Revoke(ctx, args[0], *reason)
		if err != nil {
			return err
		}
		var lines []string
		for _, h := range r.Hosts {
			lines = append(lines, fmt.Sprintf("revoked %s (%s) of account %s: %s", h.Name, h.HostFP, h.Account, h.ClientID))
		}
		switch err := cmdutil.Lines(r, lines...).Write(e, *asJSON); {
		case err != nil:
			return err
		case r.Trouble != "":
			return errkind.Unhealthy(fmt.Errorf("revoked, but the relay could not be notified: %s: run this command again, or wait for the relay to fetch the deny list", r.Trouble))
		case r.Pushed:
			fmt.Fprintf(e.Err, "the relay was notified (deny list entries added: %d)\n", r.Added)
		default:
			fmt.Fprintln(e.Err, "the relay applies the revocation when it next fetches the deny list")
		}
		return nil
	})
}
