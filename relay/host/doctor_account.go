package host

import (
	"errors"
	"fmt"

	"github.com/agentmbx/agentmbx/relay/display"
	"github.com/agentmbx/agentmbx/relay/host/account"
	"github.com/agentmbx/agentmbx/relay/wire"
)

const loginCommand = "agentmbx login --base-url URL"

// checkAccount looks at the sign-in and its key. A host that never had either
// hears nothing of them.
func (e *checker) checkAccount() {
	r, err := account.ReadRecord(e.opts.Home)
	signedIn := !errors.Is(err, account.ErrNoRecord)
	if signedIn && err != nil {
		e.failWithFileError("account", err)
		e.badAccount = true
	}
	_, keyErr := account.ReadKey(e.opts.Home)
	switch {
	case errors.Is(keyErr, account.ErrNoKey) && !signedIn:
		return
	case keyErr != nil:
		e.failWithFileError("cloud-key", keyErr)
		e.badAccount = true
	}
	if err != nil {
		return
	}
	text := fmt.Sprintf("signed in at %s as client %s", r.Base, r.ClientID)
	switch used := e.config.relayURL(e.opts.RelayURL); {
	case r.Resources.Relay == "":
		e.ok("account", text+"; the issuer did not provide a relay")
	case used != r.Resources.Relay:
		e.info("account", text+"; its relay "+r.Resources.Relay+" is not the one in use", "to use it: agentmbx relay set "+r.Resources.Relay)
	default:
		e.ok("account", text)
	}
}

// tokenSource is where this process would take tokens for a relay from. A daemon may
// have been started with other variables.
func (e *checker) tokenSource(relay string) account.Kind {
	s := account.NewSource(account.SourceOptions{Home: e.opts.Home, Command: e.opts.TokenCommand, File: e.opts.TokenFile})
	defer s.Close()
	return s.For(relay)
}

// checkSession tells until when a hosted relay serves this host.
func (e *checker) checkSession(t *tx) error {
	url := e.config.relayURL(e.opts.RelayURL)
	row, err := e.storedSession(t, url)
	if err != nil || row.ends == 0 {
		return err
	}
	r, err := loadRelay(t, url)
	if err != nil {
		return err
	}
	ends := e.at(row.ends)
	by := fmt.Sprintf("with a token from %s", row.source)
	switch {
	case !ends.After(e.now) && refusesUs(r.state):
		e.info("session", "expired at "+wire.FormatTime(ends)+"; the relay check shows why it was not renewed", "")
	case !ends.After(e.now):
		e.info("session", "expired at "+wire.FormatTime(ends)+"; it is renewed at the next contact with the relay", e.nextSyncFix())
	case row.trouble != "":
		e.warn("session", fmt.Sprintf("expires in %s, at %s, and renewal failed: %s", display.Approx(ends.Sub(e.now)), wire.FormatTime(ends), row.trouble),
			e.tokenFix(url, row.source, row.reason))
	default:
		e.ok("session", fmt.Sprintf("valid until %s, in %s, %s; renews automatically", wire.FormatTime(ends), display.Approx(ends.Sub(e.now)), by))
	}
	return nil
}

// storedSession is what is stored of a session; nothing in a database of an earlier version.
func (e *checker) storedSession(t *tx, url string) (sessionRow, error) {
	version, err := schemaOf(t)
	if err != nil || version < 2 {
		return sessionRow{}, err
	}
	return loadSession(t, url)
}

// tokenFix says what to do about a token, by the relay's code of what is wrong
// with it, or for a source that gave none.
func (e *checker) tokenFix(relay string, source account.Kind, reason string) string {
	if source == account.ByNone {
		source = e.tokenSource(relay)
	}
	again := "sign in again: " + loginCommand
	if source == account.ByCommand || source == account.ByFile {
		again = "check that " + source.String() + " provides a token for this host"
	}
	switch reason {
	case "":
		if e.badAccount {
			return "see the account problem reported above"
		}
		switch source {
		case account.ByCommand:
			return "run the command in MBX_ACCOUNT_TOKEN_CMD by hand, as the daemon's user: it must print a new token within 30 seconds"
		case account.ByFile:
			return "write a new token to the file in MBX_ACCOUNT_TOKEN_FILE before the current one expires"
		}
		return "the host retries automatically; if the error persists, " + again
	case "PROOF_MISSING":
		return loginCommand + "; or set MBX_ACCOUNT_TOKEN_CMD for the daemon"
	case "TOKEN_AUDIENCE":
		return "the token is for another relay: request one for exactly " + relay + ", or switch relays with agentmbx relay set URL"
	case "TOKEN_EXPIRED", "TOKEN_EARLY", "TOKEN_LIFETIME": // timeReasons
		return "request a new token that is valid for at most 15 minutes, and check this host's clock, which reads " + wire.FormatTime(e.now)
	case reasonBinding:
		return "the token is not bound to " + account.KeyFile + ": check that the issuer sets cnf.jkt, restore the original key file, or " + again
	case "TOKEN_ISSUER":
		return "the relay does not trust this token's issuer: ask its operator which issuer to use, then " + again
	case "CERTIFICATE_AUDIENCE":
		return "the relay's public URL is not " + relay + ": ask its operator for the URL, then run agentmbx relay set URL"
	case "CERTIFICATE_HOST", "CERTIFICATE_SIGNATURE", "CERTIFICATE_BAD", "CLOUD_PROOF", "PROOF_BAD":
		return "the relay rejected this host's signatures: report this to its operator"
	case reasonKeysUnavailable:
		return "the relay cannot fetch its issuer's keys; this host retries every minute; contact the relay's operator if the error persists"
	}
	return again + "; if the error persists, report the code " + reason + " to the relay's operator"
}
