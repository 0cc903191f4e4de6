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
	"github.com/agentmbx/agentmbx/relay/display"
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

// issuerDir gives a command --dir, and calls the issuer that runs there.
type issuerDir struct{ dir *string }

func bindIssuer(cmd *cobra.Command) issuerDir {
	d := issuerDir{cmd.Flags().String("dir", "", "`folder` of the running issuer, as given to accounts dev")}
	_ = cmd.MarkFlagRequired("dir") // fails only for a flag that is not there
	return d
}

func (d issuerDir) with(fn func(*devissuer.Client) error) error {
	c, err := devissuer.Dial(*d.dir)
	if err == nil {
		err = fn(c)
	}
	return issuerError(err)
}

// issuerError gives an error of an issuer its exit code.
func issuerError(err error) error {
	switch {
	case errors.Is(err, devissuer.ErrNotFound):
		return cmdutil.NotFound(err)
	case errors.Is(err, devissuer.ErrBadCall):
		return cmdutil.Usage(err)
	case errors.Is(err, devissuer.ErrRefused), errors.Is(err, devissuer.ErrInUse):
		return cmdutil.Refused(err)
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
	at := bindIssuer(cmd)
	account := cmd.Flags().String("account", "dev", "`name` of the account to add the host to")
	org := cmd.Flags().String("org", "", "`name` of the account's organisation (default: the account name)")
	deny := cmd.Flags().Bool("deny", false, "deny the login")
	cmd.MarkFlagsMutuallyExclusive("deny", "account")
	cmd.MarkFlagsMutuallyExclusive("deny", "org")
	asJSON := cmdutil.JSONFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		return at.with(func(c *devissuer.Client) (err error) {
			var l devissuer.Login
			if *deny {
				l, err = c.Deny(cmd.Context(), args[0])
			} else {
				l, err = c.Approve(cmd.Context(), args[0], *account, *org)
			}
			switch {
			case err != nil:
				return err
			case *asJSON:
				return cmdutil.PrintJSON(e.Out, l)
			case l.Denied:
				_, err = fmt.Fprintf(e.Out, "denied %s (%s)\n", cmdutil.Printable(l.Host), l.HostFP)
			default:
				_, err = fmt.Fprintf(e.Out, "approved %s (%s) for account %s\n", cmdutil.Printable(l.Host), l.HostFP, l.Account)
			}
			return err
		})
	}
	return cmd
}

func newAccountsHosts(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "hosts",
		Short:   "List the hosts that have signed in, and their credentials",
		Example: `  agentmbx accounts hosts --dir ./issuer --json`,
	}
	at := bindIssuer(cmd)
	asJSON := cmdutil.JSONFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		return at.with(func(c *devissuer.Client) error {
			hosts, err := c.Hosts(cmd.Context())
			if err != nil {
				return err
			}
			if *asJSON {
				return cmdutil.PrintJSON(e.Out, map[string][]devissuer.Host{"hosts": append([]devissuer.Host{}, hosts...)})
			}
			w := cmdutil.NewTable(e.Out)
			fmt.Fprintln(w, "HOST\tFINGERPRINT\tACCOUNT\tCLIENT\tENROLLED\tREVOKED\tREASON")
			for _, h := range hosts {
				fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\t%s\t%s\n", cmdutil.Printable(h.Name), h.HostFP, h.Account, h.ClientID,
					cmdutil.TimeOr(h.EnrolledAt), cmdutil.TimeOr(h.RevokedAt), cmdutil.Printable(cmp.Or(h.Reason, "-")))
			}
			return w.Flush()
		})
	}
	return cmd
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
	at := bindIssuer(cmd)
	drop := cmd.Flags().Bool("drop", false, "remove the old keys from the key set")
	asJSON := cmdutil.JSONFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		return at.with(func(c *devissuer.Client) error {
			r, err := c.Rotate(cmd.Context(), *drop)
			if err != nil {
				return err
			}
			if *asJSON {
				return cmdutil.PrintJSON(e.Out, r)
			}
			for _, k := range r.Keys {
				does := "in the set"
				if k.Signs {
					does = "signs"
				}
				if _, err := fmt.Fprintf(e.Out, "%s  %s  %s\n", k.ID, k.Alg, does); err != nil {
					return err
				}
			}
			if *drop {
				_, err = fmt.Fprintf(e.Err, "dropped %s\n", display.Plural(r.Dropped, "key"))
			}
			return err
		})
	}
	return cmd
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
	at := bindIssuer(cmd)
	reason := cmd.Flags().String("reason", "", "`text` shown to the host's owner, at most 200 characters")
	asJSON := cmdutil.JSONFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		return at.with(func(c *devissuer.Client) error { return runRevoke(cmd.Context(), e, c, args[0], *reason, *asJSON) })
	}
	return cmd
}

func runRevoke(ctx context.Context, e cmdutil.Streams, c *devissuer.Client, who, reason string, asJSON bool) error {
	r, err := c.Revoke(ctx, who, reason)
	if err != nil {
		return err
	}
	if asJSON {
		err = cmdutil.PrintJSON(e.Out, r)
	}
	for _, h := range r.Hosts {
		if asJSON || err != nil {
			break
		}
		_, err = fmt.Fprintf(e.Out, "revoked %s (%s) of account %s: %s\n", cmdutil.Printable(h.Name), h.HostFP, h.Account, h.ClientID)
	}
	switch {
	case err != nil:
		return err
	case r.Trouble != "":
		return cmdutil.Unhealthy(fmt.Errorf("revoked, but the relay could not be notified: %s: run this command again, or wait for the relay to fetch the deny list", r.Trouble))
	case r.Pushed:
		fmt.Fprintf(e.Err, "the relay was notified (deny list entries added: %d)\n", r.Added)
	default:
		fmt.Fprintln(e.Err, "the relay applies the revocation when it next fetches the deny list")
	}
	return nil
}
