package hostcmd

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/host"
	"github.com/agentmbx/agentmbx/relay/host/account"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

// promptOutput is what `login --json` prints first, while it waits.
type promptOutput struct {
	Page     string    `json:"verification_uri"`
	Complete string    `json:"verification_uri_complete,omitempty"`
	Code     string    `json:"user_code"`
	Expires  time.Time `json:"expires_at"`
}

// loginOutput is what `login --json` prints when it is done.
type loginOutput struct {
	Base     string  `json:"base"`
	HostID   string  `json:"host_id"`
	ClientID string  `json:"client_id"`
	Relay    *string `json:"relay"`     // the account's relay, or null
	RelayURL *string `json:"relay_url"` // the relay in use, or null
}

func NewLogin(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "login",
		Short: "Sign this host in at an accounts issuer",
		Long: `Sign this host in at the accounts issuer of a hosted relay. The command prints a URL
and a code. Open the URL on any machine and enter the code to approve this host.

It saves two files in the host's home: cloud.key, the private key that the host uses
to request tokens, and account.json, which contains no secrets. An existing cloud.key
is reused, unless it was revoked or belongs to another host. Before it exits, the
command revokes the user session that it created at the issuer, and warns if it cannot.`,
		Example: `  agentmbx login --base-url https://accounts.example
  agentmbx login --base-url https://example.com/api/auth
  agentmbx relay set`,
	}
	base := cmdutil.Word.Flag(cmd, "base-url", "", "`URL` of the issuer, including any base path")
	asJSON := cmdutil.JSONFlag(cmd)
	cmdutil.Require(cmd, "base-url")
	cmdutil.Check(cmd, func([]string) (err error) {
		if *base, err = account.ParseBase(*base); err != nil {
			return errkind.Usage(fmt.Errorf("--base-url is %w", err)) // omit the value, which may contain a password
		}
		return nil
	})
	log := e.NewLevelLog("text", cmdutil.NewLogWriter(e.Err), slog.LevelWarn)
	return onLoggingHost(e, cmd, log).Run(func(ctx context.Context, h *host.Host, _ []string) error {
		r, err := h.Login(ctx, *base, func(p account.Prompt) error { return showPrompt(e, p, *asJSON) })
		switch {
		case errors.Is(err, context.Canceled):
			return errors.New("the sign-in was interrupted: run the same command again")
		case err != nil:
			return err
		}
		used, relay := h.RelayURL(), r.Resources.Relay
		lines := []string{"signed in  " + r.Base, "client     " + r.ClientID}
		switch relay {
		case "":
			lines = append(lines, "relay      not provided by the issuer")
		case used:
			lines = append(lines, "relay      "+relay+", in use")
		default:
			lines = append(lines, "relay      "+relay, "next       agentmbx relay set "+relay)
		}
		return cmdutil.Advice(loginOutput{r.Base, r.HostID, r.ClientID, orNull(relay), orNull(used)}, lines...).Write(e, *asJSON)
	})
}

// showPrompt prints the sign-in URL and code. With --json they form a separate document.
func showPrompt(e cmdutil.Streams, p account.Prompt, asJSON bool) error {
	if asJSON {
		return cmdutil.PrintJSON(e.Out, promptOutput{p.Page, p.Complete, p.Code, p.Expires.UTC().Truncate(time.Second)})
	}
	_, err := fmt.Fprintf(e.Out, "open       %s\ncode       %s\n", cmdutil.Printable(p.Page), cmdutil.Printable(p.Code))
	if err == nil && p.Complete != "" {
		_, err = fmt.Fprintf(e.Out, "or open    %s\n", cmdutil.Printable(p.Complete))
	}
	fmt.Fprintf(e.Err, "waiting until %s for the code to be approved; press Ctrl-C to cancel\n", p.Expires.Local().Format("15:04:05"))
	return err
}

func NewLogout(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "logout",
		Short: "Remove this host's sign-in",
		Long: `Remove account.json, so that this host stops requesting tokens from the issuer. Its
current relay session lasts until the token expires. cloud.key is kept, so the issuer
recognises the host at the next login.`,
		Example: `  agentmbx logout`,
	}
	return onHost(e, cmd).Report(func(ctx context.Context, h *host.Host, _ []string) (*cmdutil.Result, error) {
		files := struct {
			Removed string `json:"removed"`
			Kept    string `json:"kept"`
		}{account.File, account.KeyFile}
		return cmdutil.Lines(files, "removed  "+files.Removed, "kept     "+files.Kept), h.Logout(ctx)
	})
}
