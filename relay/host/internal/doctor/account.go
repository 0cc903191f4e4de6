package doctor

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/account"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/wire"
)

const loginCommand = "agentmbx login --base-url URL"

// checkAccount checks the saved sign-in and the cloud key. It reports nothing if the host
// has neither.
func (c *checker) checkAccount() {
	r, err := account.ReadRecord(c.opts.Home)
	signedIn := !errors.Is(err, account.ErrNoRecord)
	if signedIn && err != nil {
		c.failWithFileError("account", err)
		c.badAccount = true
	}
	_, keyErr := account.ReadKey(c.opts.Home)
	switch {
	case errors.Is(keyErr, account.ErrNoKey) && !signedIn:
		return
	case keyErr != nil:
		c.failWithFileError("cloud-key", keyErr)
		c.badAccount = true
	}
	if err != nil {
		return
	}
	text := fmt.Sprintf("signed in at %s as client %s", r.Base, r.ClientID)
	switch used := c.relayURL(); {
	case r.Resources.Relay == "":
		c.ok("account", text+"; the issuer did not provide a relay")
	case used != r.Resources.Relay:
		c.info("account", text+"; its relay "+r.Resources.Relay+" is not the one in use", "to use it: agentmbx relay set "+r.Resources.Relay)
	default:
		c.ok("account", text)
	}
}

// tokenSource returns the source from which this process would get tokens for a relay. A
// running daemon may have different environment variables.
func (c *checker) tokenSource(relay string) account.Kind {
	s := account.NewSource(account.SourceOptions{Home: c.opts.Home, Command: c.opts.TokenCommand, File: c.opts.TokenFile})
	defer s.Close()
	return s.For(relay)
}

func (c *checker) checkSession(t *hostdb.Tx) error {
	url := c.relayURL()
	row, err := c.storedSession(t, url)
	if err != nil || row.Ends == 0 {
		return err
	}
	r, err := hostdb.LoadRelay(t, url)
	if err != nil {
		return err
	}
	cause := CurrentCause(t, c.opts.Home, r, row)
	accountFix, err := c.accountFix(t, url, cmp.Or(cause, hostdb.CauseOfReason[row.Reason]))
	if err != nil {
		return err
	}
	ends := time.UnixMilli(row.Ends)
	by := fmt.Sprintf("with a token from %s", row.Source)
	switch {
	case !ends.After(c.now) && hostdb.IsRefusal(r.State):
		c.info("session", "expired at "+wire.FormatTime(ends)+"; the relay check shows why it was not renewed", "")
	case !ends.After(c.now) && cause == hostdb.CauseNoSignIn:
		c.warn("session", "expired at "+wire.FormatTime(ends)+", and this host has logged out", accountFix)
	case !ends.After(c.now):
		c.info("session", "expired at "+wire.FormatTime(ends)+"; it is renewed at the next contact with the relay", c.nextSyncFix())
	case row.RenewError != "":
		c.warn("session", fmt.Sprintf("expires in %s, at %s, and renewal failed: %s", display.Approx(ends.Sub(c.now)), wire.FormatTime(ends), row.RenewError),
			cmp.Or(accountFix, c.tokenFix(url, row.Source, row.Reason)))
	default:
		c.ok("session", fmt.Sprintf("valid until %s, in %s, %s; renews automatically", wire.FormatTime(ends), display.Approx(ends.Sub(c.now)), by))
	}
	return nil
}

// storedSession returns the stored session, or the zero value if the schema predates sessions.
func (c *checker) storedSession(t *hostdb.Tx, url string) (hostdb.Session, error) {
	if c.schemaVersion < 2 {
		return hostdb.Session{}, nil
	}
	return hostdb.LoadSession(t, url)
}

// tokenFix returns advice for a token problem. reason is the relay's rejection code, or ""
// if the source provided no token.
func (c *checker) tokenFix(relay string, source account.Kind, reason string) string {
	if source == account.ByNone {
		source = c.tokenSource(relay)
	}
	again := "sign in again: " + loginCommand
	if source == account.ByCommand || source == account.ByFile {
		again = "check that " + source.String() + " provides a token for this host"
	}
	switch reason {
	case "":
		if c.badAccount {
			return "see the account problem reported above"
		}
		switch source {
		case account.ByCommand:
			return "run the command in MBX_ACCOUNT_TOKEN_CMD by hand, as the daemon's user: it must print a new token within 30 seconds"
		case account.ByFile:
			return "write a new token to the file in MBX_ACCOUNT_TOKEN_FILE before the current one expires"
		}
		return "the host retries automatically; if the error persists, " + again
	case "TOKEN_AUDIENCE":
		return "the token is for another relay: request one for exactly " + relay + ", or switch relays with agentmbx relay set URL"
	case "TOKEN_EXPIRED", "TOKEN_EARLY", "TOKEN_LIFETIME": // the same codes as timeReasons in package host
		return "request a new token that is valid for at most 15 minutes, and check this host's clock, which reads " + wire.FormatTime(c.now)
	case hostdb.ReasonBinding:
		return "the token is not bound to " + account.KeyFile + ": check that the issuer sets cnf.jkt, restore the original key file, or " + again
	case "TOKEN_ISSUER":
		return "the relay does not trust this token's issuer: ask its operator which issuer to use, then " + again
	case "CERTIFICATE_AUDIENCE":
		return "the relay's public URL is not " + relay + ": ask its operator for the URL, then run agentmbx relay set URL"
	case "CERTIFICATE_HOST", "CERTIFICATE_SIGNATURE", "CERTIFICATE_BAD", "CLOUD_PROOF", "PROOF_BAD":
		return "the relay rejected this host's signatures: report this to its operator"
	case hostdb.ReasonKeysUnavailable:
		return "the relay cannot fetch its issuer's keys; this host retries every minute; contact the relay's operator if the error persists"
	}
	return again + "; if the error persists, report the code " + reason + " to the relay's operator"
}
