package doctor

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/agentmbx/agentmbx/relay/client"
	"github.com/agentmbx/agentmbx/relay/host/account"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Maximum age of the last successful sync with the relay. A daemon syncs every few seconds.
// Without one, the operator should still sync occasionally.
const (
	maxSyncAge              = 10 * time.Minute
	maxSyncAgeWithoutDaemon = 24 * time.Hour
)

const runDaemon = "run agentmbx daemon, or run agentmbx daemon --once regularly"

func (c *checker) checkRelay(ctx context.Context, t *hostdb.Tx) error {
	url := c.relayURL()
	if url == "" && c.config.V == 0 {
		return nil // config.json is unreadable, so the relay is unknown
	}
	if url == "" {
		c.info("relay", "not set: mail is sent over the LAN only", "to use one: agentmbx join LINK, with an invite from its operator")
		return nil
	}
	switch left, err := hostdb.LoadLeft(t); {
	case err != nil:
		return err
	case left.Unpaired:
		c.info("relay", "not used: this host has left it", "to use it again: agentmbx join LINK")
		return nil
	case left.Relay != "":
		c.fail("relay", "not used: this host has not finished leaving", "run agentmbx leave again, or agentmbx relay set URL to stay")
		return nil
	}
	if _, err := client.ParseURL(url); err != nil {
		c.fail("relay", "the saved setting is "+err.Error(), "run agentmbx relay set URL, or correct MBX_RELAY_URL if it is set")
		return nil
	}
	r, err := hostdb.LoadRelay(t, url)
	if err != nil {
		return err
	}
	if err := c.checkMove(t); err != nil {
		return err
	}
	waiting, err := countWaitingForRelay(t)
	if err != nil {
		return err
	}
	switch {
	case r.Served != "" && r.Served != r.Expected:
		c.reportKeyMismatch(r)
	case r.State == "":
		c.info("relay", url+" is not in use yet: "+describePin(r), c.nextSyncFix())
	case r.State == hostdb.RelayMismatch, r.Expected != "" && hostdb.IsWorking(r.State): // the operator has set the relay's key since the last sync
		c.warn("relay", fmt.Sprintf("no sync with %s since agentmbx relay set: %s", url, describePin(r)), c.nextSyncFix())
	case r.State == hostdb.RelayOK:
		c.reportInUse(r)
	case r.State == hostdb.RelayV1:
		c.info("relay", fmt.Sprintf("%s supports only protocol v1, which has no signed accepts: mail that it loses is not resent; last sync %s", url, c.timeAgo(r.OKAt)),
			"ask the relay's operator to upgrade it")
	case hostdb.IsRefusal(r.State):
		row, err := c.storedSession(t, url)
		if err != nil {
			return err
		}
		accountFix, err := c.accountFix(t, url, CurrentCause(t, c.opts.Home, r, row))
		if err != nil {
			return err
		}
		unconfirmed, err := t.Value[int64]("SELECT count(*) FROM relay_sent WHERE state = 'relay-accepted'")
		if err != nil {
			return err
		}
		c.reportRefusal(r, row, waiting, unconfirmed, accountFix)
	default:
		c.reportOutage(ctx, r)
	}
	if !hostdb.IsWorking(r.State) {
		return nil
	}
	switch age := c.now.Sub(time.UnixMilli(r.OKAt)); {
	case c.daemonRunning && age > maxSyncAge:
		c.warn("relay-pass", "the daemon is running, but its last sync with the relay was "+c.timeAgo(r.OKAt), "check the daemon's log, then restart it")
	case !c.daemonRunning && age > maxSyncAgeWithoutDaemon:
		c.warn("relay-pass", "the last sync with the relay was "+c.timeAgo(r.OKAt), runDaemon)
	}
	return nil
}

// nextSyncFix returns the advice for a problem that the next sync will resolve.
func (c *checker) nextSyncFix() string { return nextSyncFix(c.daemonRunning) }

func nextSyncFix(daemonRunning bool) string {
	if daemonRunning {
		return "wait a minute for the daemon's next sync; if nothing changes, check its log"
	}
	return runDaemon
}

// describePin describes the relay key that is pinned or will be pinned.
func describePin(r *hostdb.Relay) string {
	switch {
	case r.Expected != "":
		return "only the key " + r.Expected + ", given with --key, will be pinned"
	case r.Key.IsZero():
		return "the first key that the relay presents will be pinned"
	}
	return "its key " + r.Key.Fingerprint() + " is " + describePinSource(r)
}

func describePinSource(r *hostdb.Relay) string {
	if r.PinSource == "owner" {
		return "pinned with --key or a link"
	}
	return "pinned on first use"
}

func (c *checker) reportKeyMismatch(r *hostdb.Relay) {
	want := r.Expected + ", which was given with --key"
	if r.Expected == "" {
		want = r.Key.Fingerprint() + ", which was " + describePinSource(r)
	}
	c.fail("relay", fmt.Sprintf("%s presents the key %s, not %s: the relay is not being used", r.URL, r.Served, want),
		fmt.Sprintf("if the relay's operator confirms the new key, run agentmbx relay set %s --key %s", r.URL, r.Served))
}

// reportInUse reports a relay whose last sync succeeded. It warns unless the enrolment
// matches the pinned key, the current epoch and this host's current key.
func (c *checker) reportInUse(r *hostdb.Relay) {
	facts := fmt.Sprintf("%s, epoch %s, last sync %s", describePin(r), r.Epoch, c.timeAgo(r.OKAt))
	if c.keys == nil {
		c.info("relay", r.URL+": "+facts, "")
		return
	}
	if r.Enrolled != r.Key.String()+" "+r.Epoch+" "+c.keys.Key.Public().String() {
		c.warn("relay", fmt.Sprintf("not enrolled at %s with the current keys and epoch: %s", r.URL, facts), c.nextSyncFix())
		return
	}
	c.ok("relay", "enrolled at "+r.URL+": "+facts)
}

func (c *checker) reportRefusal(r *hostdb.Relay, row hostdb.Session, waiting, unconfirmed int64, accountFix string) {
	own := ""
	if c.keys != nil {
		own = " (key " + c.keys.Key.Public().Fingerprint() + ")"
	}
	fix := "ask the relay's operator to allow this host" + own + ", or use another relay: agentmbx relay set URL"
	tokenRejected := r.State == hostdb.RelayEnrolFailed && row.Reason != ""
	switch {
	case row.Reason == wire.ReasonProofMissing && accountFix != "":
		fix = accountFix + " (or set MBX_ACCOUNT_TOKEN_CMD for the daemon)"
	case accountFix != "":
		fix = accountFix
	case r.State == hostdb.RelaySkew:
		fix = "correct this host's clock or the relay's; this host's reads " + wire.FormatTime(c.now)
	case r.Cause == hostdb.CauseCloudflare: // in front of the issuer
		fix = ConnectionFixes[r.Cause]
	case row.Reason == wire.ReasonKeyRevoked && row.Source != account.ByNone:
		fix = "this host's revocation" + own + " is permanent: move this home away, and sign in and join as a new host"
	case r.Cause == hostdb.CauseRevoked:
		fix = "if this host was restored from a backup made before agentmbx rotate-key, restore the newest keys.json; " +
			"otherwise its revocation" + own + " is permanent: ask the relay's operator to admit a new host, or use another relay: agentmbx relay set URL"
	case row.Reason == wire.ReasonRejected:
		fix = "ask the relay's operator to approve this host" + own + "; an invite does not undo a rejection"
	case r.State == hostdb.RelayDenied:
		fix = "ask the relay's operator or the account's administrator to unblock this host" + own + "; mail over the LAN is not affected; " +
			"mail that the operator discards is reported after the block; to stop waiting mail, see agentmbx cancel -h"
	case r.State == hostdb.RelayNoToken || r.State == hostdb.RelayKeysUnavailable || tokenRejected:
		fix = c.tokenFix(r.URL, row.Source, row.Reason)
	}
	text := fmt.Sprintf("not enrolled at %s (%s %s): %s", r.URL, r.State, c.forDuration(r.StateAt), r.Detail)
	if r.State == hostdb.RelayPending {
		text, fix = c.describePendingApproval(r, row.Reason)
	} else if left := time.UnixMilli(r.HoldUntil).Sub(c.now); left > 0 {
		text += "; next attempt in " + display.Approx(left)
	}
	c.warn("relay", text, fix)
	refusedByRelay := r.State == hostdb.RelayDenied || r.State == hostdb.RelayEnrolFailed
	if waiting > 0 {
		c.fail("relay-mail", describeQueued(waiting)+" for the relay, but this host is not enrolled", fix)
	} else if unconfirmed > 0 && refusedByRelay && !tokenRejected {
		c.fail("relay-mail", "this host cannot fetch the receipts for "+display.Plural(unconfirmed, "message")+" while the relay refuses it", fix)
	}
}

// reportOutage reports a sync that failed for a reason other than a refusal, such as a
// relay or network error.
func (c *checker) reportOutage(ctx context.Context, r *hostdb.Relay) {
	last := "no successful sync yet"
	if r.OKAt > 0 {
		last = "last successful sync " + c.timeAgo(r.OKAt)
	}
	text := fmt.Sprintf("%s: %s %s (%s): %s", r.URL, r.State, c.forDuration(r.StateAt), last, r.Detail)
	if r.Expected != "" {
		text += "; " + describePin(r)
	}
	if c.reportDaemonCutOff(ctx, r, text) {
		return
	}
	if fix := ConnectionFixes[r.Cause]; fix != "" {
		c.warn("relay", text, fix)
		return
	}
	switch r.State {
	case hostdb.RelayQuarantineFull:
		c.fail("relay", "no mail received from the relay "+c.forDuration(r.StateAt)+": "+r.Detail,
			"list the items with agentmbx relay quarantine, then delete them with agentmbx relay quarantine discard ID...")
	case hostdb.RelayDown:
		c.warn("relay", text, "check the network and the relay's URL, or run agentmbx join with a new link if the relay has moved; until then mail stays queued or is sent over the LAN")
	case hostdb.RelayBadResponse:
		c.warn("relay", text, "if the URL is wrong, run agentmbx relay set URL; otherwise report this to the relay's operator")
	case hostdb.RelayRotationLimit:
		c.fail("relay", text, "wait up to 24 hours, or ask the relay's operator to raise MBX_RELAY_LIMIT_ROTATIONS_PER_DAY")
	case hostdb.RelaySessionExpired:
		c.info("relay", text, c.nextSyncFix())
	default:
		c.warn("relay", text, "the host retries automatically; if the error persists, contact the relay's operator")
	}
}

// countWaitingForRelay counts the queued messages that need the relay, because LAN delivery
// has failed or is impossible.
func countWaitingForRelay(t *hostdb.Tx) (int64, error) {
	return t.Value[int64](`SELECT count(*) FROM outbox o JOIN peers p ON p.fold = o.fold
		WHERE o.attempts >= ? OR o.state = 'repush' OR p.addr = '' OR p.lan_failures > 0`, hostdb.RelayAfterAttempts)
}

// checkRelayedMail reports relayed mail that is awaiting confirmation or has recently failed.
func (c *checker) checkRelayedMail(t *hostdb.Tx) error {
	type tally struct {
		n      int64
		oldest int64
	}
	byState := map[string]tally{}
	since := c.now.Add(-failureReportWindow).UnixMilli()
	state := "coalesce(nullif(" + hostdb.Stopped + ", ''), iif(s.state = 'expired' AND s.uncertain, 'unconfirmed', s.state))"
	if c.schemaVersion < 3 { // it lacks those columns
		state = "s.state"
	}
	err := t.Each(`SELECT `+state+`, count(*), min(accepted_at) FROM relay_sent s LEFT JOIN routes r USING (msg, fold)
		WHERE s.state IN ('relay-accepted', 'repush') OR s.state IN ('expired', 'rejected', 'unconfirmed') AND state_at > ?
		AND `+hostdb.Replacement+` IS NULL GROUP BY 1`,
		[]any{since}, func(scan func(...any) error) error {
			var state string
			var mail tally
			err := scan(&state, &mail.n, &mail.oldest)
			byState[state] = mail
			return err
		})
	if err != nil {
		return err
	}
	if mail := byState["relay-accepted"]; mail.n > 0 {
		c.info("relay-mail", fmt.Sprintf("%s accepted by the relay and not confirmed yet, the oldest %s", display.Plural(mail.n, "message"), c.timeAgo(mail.oldest)), "")
	}
	if mail := byState["repush"]; mail.n > 0 {
		c.info("relay-mail", "resending "+display.Plural(mail.n, "unconfirmed message"), "")
	}
	const days = " in the last 30 days"
	if mail := byState["expired"]; mail.n > 0 {
		c.warn("relay-mail", display.Plural(mail.n, "message")+" expired at the relay"+days+": the recipient's host did not fetch the mail in time", "list the mail with agentmbx sent; to send it again, run agentmbx resend --all --expired")
	}
	if mail := byState[hostdb.Discarded]; mail.n > 0 {
		c.warn("relay-mail", display.Plural(mail.n, "message")+" discarded by the relay's operator"+days, "list the mail with agentmbx sent, and ask the operator before you send it again")
	}
	if mail := byState["rejected"]; mail.n > 0 {
		c.warn("relay-mail", display.Plural(mail.n, "resent message")+" rejected"+days+": the recipient's host refused the mail or is no longer paired", "list the mail with agentmbx sent; once that host is paired again or replaced, see agentmbx resend -h")
	}
	if mail := byState["unconfirmed"]; mail.n > 0 {
		c.warn("relay-mail", display.Plural(mail.n, "message")+" unconfirmed"+days+": the relay accepted the mail, but the recipient's host never confirmed it", "list the mail with agentmbx sent; check whether it arrived, and if not, send it again (for a replaced host, see agentmbx resend -h)")
	}
	return nil
}

// failureReportWindow is how long failed mail is still reported.
const failureReportWindow = 30 * 24 * time.Hour

func (c *checker) checkQuarantine(t *hostdb.Tx) error {
	var total int64
	reasons, err := t.Collect(func(reason *string) []any { return []any{reason, &total} },
		"SELECT count(*) || ' ' || reason, sum(count(*)) OVER () FROM quarantine GROUP BY reason ORDER BY count(*) DESC, reason")
	if err == nil && total > 0 {
		c.warn("quarantine", fmt.Sprintf("%s from the relay could not be accepted: %s", display.Plural(total, "item"), JoinNames(reasons)),
			"list the items with agentmbx relay quarantine, then use its retry ID or discard ID command")
	}
	return err
}

func (c *checker) describePendingApproval(r *hostdb.Relay, reason string) (text, fix string) {
	fp := "FINGERPRINT"
	if c.keys != nil {
		fp = c.keys.Key.Public().Fingerprint()
	}
	text = fmt.Sprintf("waiting for approval at %s %s; this host's fingerprint is %s", r.URL, c.forDuration(r.StateAt), fp)
	if reason == wire.ReasonBadInvite {
		text += "; its invite was refused: " + r.Detail
	}
	fix = "ask the relay's operator for an invite, or to run: agentmbx relay admin hosts approve " + fp
	if !c.daemonRunning {
		fix += "; then run agentmbx daemon here"
	}
	return text, fix
}

// ConnectionFixes maps each cause of a failed connection to advice.
var ConnectionFixes = map[hostdb.Cause]string{
	hostdb.CauseNeedsHTTPS:    "the relay serves HTTPS: run agentmbx relay set with an https:// URL",
	hostdb.CauseNoHTTPS:       "this port does not serve HTTPS: check the URL's scheme and port with the relay's operator",
	hostdb.CauseUntrustedCert: "this host does not trust the relay's certificate: install its authority's certificate, or on Linux set SSL_CERT_FILE",
	hostdb.CauseInvalidCert:   "the relay's certificate is not valid for this name or date: check the URL and this host's clock, or contact the relay's operator",
	hostdb.CauseCloudflare:    "ask the relay's operator to turn off Cloudflare's bot challenges and blocks for hosts (docs/deploy/proxy.md#cloudflare); mail stays queued until then",
	hostdb.CauseProxy:         "check the address and password in HTTPS_PROXY or HTTP_PROXY, or add the relay to NO_PROXY; restart the daemon after a change",
}

// checkMove reports a relay that announces a URL to which this host has not switched.
func (c *checker) checkMove(t *hostdb.Tx) error {
	m, err := hostdb.LoadMove(t)
	if problem, fix := DescribeMove(m, c.relayURL(), c.daemonRunning); problem != "" {
		c.warn("relay-move", problem, fix)
	}
	return err
}

// DescribeMove explains why a host that uses url has not made the move m. It returns "" if m is
// not a move from there.
func DescribeMove(m hostdb.Move, url string, daemonRunning bool) (problem, fix string) {
	if m.From == "" || m.From != url {
		return "", ""
	}
	text := "the relay is moving to " + cmp.Or(m.To, "another URL") + ", but this host still uses " + m.From + ": "
	if m.Problem != "" {
		return text + m.Problem, "the host tries again every minute; if this lasts, report it to the relay's operator"
	}
	return text + "the relay has proved its key there", "if MBX_RELAY_URL is set for the daemon, change it to " + m.To + "; otherwise " + nextSyncFix(daemonRunning)
}
