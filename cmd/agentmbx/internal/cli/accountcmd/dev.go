package accountcmd

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"time"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/relay/authority/devissuer"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/netutil"
)

// issuerFlags holds the flags of `accounts dev`.
type issuerFlags struct {
	listen    string
	base      string
	remote    bool
	push      bool
	noPush    bool
	logFormat string
	options   devissuer.Options
}

func newAccountsDev(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "dev",
		Short: "Run an accounts issuer for development",
		Long: `Run a small accounts issuer for development. It stores keys, hosts and revocations in
--dir. Anyone with access to that folder can approve logins.

The issuer listens on loopback. To serve other machines, pass --allow-remote, put a
TLS proxy in front of it, and set --base-url to the proxy's https URL.

Start the relay with MBX_RELAY_AUTHORITY=jwks, MBX_RELAY_ISSUER set to this issuer's
URL, and MBX_RELAY_PUBLIC_URL set to the same URL as --relay.`,
		Example: `  agentmbx accounts dev --dir ./issuer --relay http://127.0.0.1:7374
  agentmbx accounts dev --dir ./issuer --relay https://relay.example --base-url https://accounts.example --listen 0.0.0.0:7380 --allow-remote`,
	}
	var f issuerFlags
	flags := cmd.Flags()
	cmdutil.Folder.FlagVar(cmd, &f.options.Dir, "dir", "", "`folder` for keys, hosts and revocations")
	cmdutil.Word.FlagVar(cmd, &f.options.Relay, "relay", "", "public `URL` of the relay that the tokens are for")
	cmdutil.Word.FlagVar(cmd, &f.listen, "listen", "127.0.0.1:7380", "`address` to listen on, port 0 for any free one")
	cmdutil.Word.FlagVar(cmd, &f.base, "base-url", "", "`URL` at which relays and hosts reach the issuer (default: http:// and the --listen address)")
	cmdutil.Word.FlagVar(cmd, &f.options.API, "api", "", "`URL` of a second resource that tokens can be issued for (default: the base URL plus /api)")
	flags.DurationVar(&f.options.TTL, "ttl", 10*time.Minute, "token lifetime, 1s to 15m")
	cmdutil.Choice("EdDSA", "ES256").FlagVar(cmd, &f.options.Alg, "alg", "EdDSA", "`algorithm` of new keys, EdDSA or ES256")
	flags.BoolVar(&f.options.Auto, "auto-approve", false, "approve every login for the account dev")
	flags.BoolVar(&f.options.Strict, "strict", false, "require DPoP proofs, and the session token at sign-out, as Better Auth does; older hosts send neither")
	flags.BoolVar(&f.remote, "allow-remote", false, "allow a --listen address other than loopback")
	flags.BoolVar(&f.push, "push-deny", true, "notify the relay of each revocation immediately")
	flags.BoolVar(&f.noPush, "no-push-deny", false, "do not notify the relay of revocations; it must fetch the deny list")
	cmdutil.Require(cmd, "dir", "relay")
	cmd.MarkFlagsMutuallyExclusive("push-deny", "no-push-deny")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		f.options.NoPush = f.noPush || !f.push
		if err := f.validate(); err != nil {
			return errkind.Usage(err)
		}
		return runAccountsDev(cmd.Context(), e, f)
	}
	return cmd
}

// validate checks the flags before the port or the folder is opened.
func (f *issuerFlags) validate() (err error) {
	if f.logFormat, err = config.LogFormat(); err != nil {
		return err
	}
	host, port, err := net.SplitHostPort(f.listen)
	if err != nil || host == "" || port == "" {
		return fmt.Errorf("--listen is %s: use an address and a port, such as 127.0.0.1:7380", cmdutil.QuoteValue(f.listen))
	}
	if !netutil.IsLoopback(host) {
		switch {
		case !f.remote:
			return fmt.Errorf("--listen is %s: the development issuer listens only on loopback unless you pass --allow-remote", cmdutil.QuoteValue(f.listen))
		case f.base == "":
			return errors.New("--base-url is missing: with --allow-remote, set it to the URL at which relays and hosts reach the issuer")
		}
	}
	for name, v := range map[string]*string{"--relay": &f.options.Relay, "--base-url": &f.base, "--api": &f.options.API} {
		if typed := *v; typed != "" || name == "--relay" {
			if *v, err = config.ParseURL(typed); err != nil {
				return fmt.Errorf("%s is %s: %w", name, cmdutil.QuoteValue(typed), err)
			}
		}
	}
	if d := f.options.TTL; d < time.Second || d > devissuer.LongestTTL {
		return fmt.Errorf("--ttl is %s: use 1s to %s", d, devissuer.LongestTTL)
	}
	if a := f.options.Alg; a != "EdDSA" && a != "ES256" {
		return fmt.Errorf("--alg is %s: use EdDSA or ES256", cmdutil.QuoteValue(a))
	}
	return nil
}

func runAccountsDev(ctx context.Context, e cmdutil.Streams, f issuerFlags) (err error) {
	network := "tcp"
	if a, err := netip.ParseAddrPort(f.listen); err == nil && a.Addr().Is4() {
		network = "tcp4" // with "tcp", 0.0.0.0 would include IPv6
	}
	l, err := net.Listen(network, f.listen)
	if err != nil {
		return cmdutil.AddressError(err, "--listen")
	}
	o := f.options
	o.Base = f.base
	if o.Base == "" {
		o.Base = "http://" + l.Addr().String()
	}
	o.Log = e.NewLog(f.logFormat, e.Err, e.Err)
	issuer, err := devissuer.New(o)
	if err != nil {
		return errors.Join(issuerError(err), l.Close())
	}
	defer func() { err = errors.Join(err, issuer.Close()) }()
	o.Log.Warn("this issuer is for development: anyone with access to its folder can approve logins")
	if o.Auto {
		o.Log.Warn("every login is approved automatically for the account dev")
	}
	if !devissuer.IsSecureURL(o.Base) {
		o.Log.Warn("relays and hosts require https except on loopback: put a TLS proxy in front of the issuer and set --base-url", "base", issuer.Base())
	}
	return issuer.Serve(ctx, l, func() error {
		_, err := fmt.Fprintf(e.Out, "agentmbx accounts %s, for development\nlistening on http://%s\nissuer       %s\nrelay        %s\nfolder       %s\n",
			cmdutil.Version, l.Addr(), issuer.Base(), o.Relay, o.Dir)
		return err
	})
}
