package doctor

import (
	"cmp"
	"errors"

	"github.com/agentmbx/agentmbx/relay/host/account"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/util/lazyregexp"
)

// Self describes the host that advice is for.
type Self struct {
	Home, Name, Fingerprint string
	Rotated                 bool // it has rotated its key
}

// DescribeAccount explains why a hosted relay does not admit this host, if the host's owner can fix
// that. For any other cause, it returns empty strings. Agents read the result, so it has no text
// from the relay except a plain URL.
func DescribeAccount(t *hostdb.Tx, self Self, url string, cause hostdb.Cause) (problem, fix string, err error) {
	if !cause.IsAboutAccount() {
		return "", "", nil
	}
	issuer, errIssuer := hostdb.RelayIssuer(t, url)
	session, errSession := hostdb.LoadSession(t, url)
	hasPeers, errPeers := hostdb.AnyPeers(t)
	if err := errors.Join(errIssuer, errSession, errPeers); err != nil {
		return "", "", err
	}
	record, errRecord := account.ReadRecord(self.Home) // checkAccount reports a damaged one
	login := loginAt(issuer)
	if record.Resources.Relay == url {
		login = loginAt(record.Base)
	}
	newSignIn := "run " + login // it replaces a cloud key that is used or revoked
	if session.Source == account.ByCommand || session.Source == account.ByFile {
		newSignIn = "replace " + account.KeyFile + " in this host's home, and make " + session.Source.String() + " provide tokens for the new key"
	}
	switch cause {
	case hostdb.CauseNameTaken:
		return "another host of this account is named " + self.Name, nameTakenFix(self, issuer, hasPeers), nil
	case hostdb.CauseSignInUsed:
		return "another host has enrolled with this host's sign-in", newSignIn, nil
	case hostdb.CauseAccountFull:
		return "this account has reached its limit of hosts",
			"run agentmbx leave on a host that you no longer need, or revoke one at the accounts issuer", nil
	case hostdb.CauseIssuerDenied:
		return "the accounts issuer has revoked or refused this host's sign-in",
			"unless this host was replaced or the issuer bans its key, " + newSignIn, nil
	}
	if errRecord == nil && record.Resources.Relay != url {
		return "this host's sign-in is not for this relay",
			"to switch to the relay of its sign-in, run agentmbx relay set; to sign in for this one, run " + login, nil
	}
	return "the relay requires an account, and this host is not signed in", "run " + login, nil
}

func nameTakenFix(self Self, issuer string, hasPeers bool) string {
	replace := "revoke it at the accounts issuer or run agentmbx leave on it"
	if issuer == "" { // relays began to name their issuer and to free names in the same release
		replace = "ask the operator of this older relay to run agentmbx relay admin hosts revoke " + self.Name + " --reason replaced"
	}
	rename := "run agentmbx join LINK --name NAME with a link that was made without --replace"
	if hasPeers || self.Rotated { // see Host.Rename
		rename = "set up a new host with agentmbx init --name NAME --home DIR"
	}
	return "this host is " + self.Fingerprint + "; to replace the other one, " + replace + "; to keep both, " + rename
}

// plainURL matches the URLs that are safe to paste into a shell.
var plainURL = lazyregexp.New(`^[\w:/.%-]{1,199}$`)

// loginAt returns the command that signs in at issuer, which is untrusted and may be empty.
func loginAt(issuer string) string {
	base, err := account.ParseBase(issuer)
	if err != nil || !plainURL().MatchString(base) {
		return loginCommand + " with the URL of the relay's accounts issuer"
	}
	return "agentmbx login --base-url " + base
}

// CurrentCause returns the cause of a relay's state. It also covers a host that has logged out,
// and has not used the relay since its session expired.
func CurrentCause(t *hostdb.Tx, home string, r *hostdb.Relay, session hostdb.Session) hostdb.Cause {
	if r.State == hostdb.RelayEnrolFailed { // an older daemon stores only the reason
		return cmp.Or(r.Cause, hostdb.CauseOfReason[session.Reason])
	}
	if hostdb.IsUnusable(r.State) || session.Source != account.ByLogin || !session.Expired(t.Now, r.State) || r.OKAt > session.Ends {
		return r.Cause
	}
	if _, err := account.ReadRecord(home); errors.Is(err, account.ErrNoRecord) {
		return hostdb.CauseNoSignIn
	}
	return r.Cause
}

// accountFix is the fix from DescribeAccount.
func (c *checker) accountFix(t *hostdb.Tx, url string, cause hostdb.Cause) (string, error) {
	self := Self{Home: c.opts.Home, Name: c.config.Host, Fingerprint: "the new one"}
	if c.keys != nil {
		self.Fingerprint, self.Rotated = c.keys.Key.Public().Fingerprint(), len(c.keys.Rotations) > 0
	}
	_, fix, err := DescribeAccount(t, self, url, cause)
	return fix, err
}
