package host

import (
	"fmt"
	"time"

	"github.com/agentmbx/agentmbx/relay/display"
	"github.com/agentmbx/agentmbx/relay/host/relayclient"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// How old the last successful sync may be: a daemon makes one every few seconds, and
// without one somebody should now and then.
const (
	maxSyncAge              = 10 * time.Minute
	maxSyncAgeWithoutDaemon = 24 * time.Hour
)

const runDaemon = "run agentmbx daemon, or run agentmbx daemon --once regularly"

// checkRelay tells how the relay and this host stand, as far as is stored.
func (e *checker) checkRelay(t *tx) error {
	url := e.config.relayURL(e.opts.RelayURL)
	if url == "" && e.config.V == 0 {
		return nil // the configuration that would name it can't be read
	}
	if url == "" {
		e.info("relay", "not set: mail is sent over the LAN only", "to use one: agentmbx relay set URL")
		return nil
	}
	if _, err := relayclient.ParseURL(url); err != nil {
		e.fail("relay", "the saved setting is "+err.Error(), "run agentmbx relay set URL, or correct MBX_RELAY_URL if it is set")
		return nil
	}
	r, err := loadRelay(t, url)
	if err != nil {
		return err
	}
	waiting, err := countWaitingForRelay(t)
	if err != nil {
		return err
	}
	switch {
	case r.served != "" && r.served != r.expected:
		e.reportKeyMismatch(r)
	case r.state == "":
		e.info("relay", url+" is not in use yet: "+describePin(r), e.nextSyncFix())
	case r.state == relayMismatch, r.expected != "" && worked(r.state): // the owner has said since which key it is
		e.warn("relay", fmt.Sprintf("no sync with %s since agentmbx relay set: %s", url, describePin(r)), e.nextSyncFix())
	case r.state == relayOK:
		e.reportInUse(r)
	case r.state == relayV1:
		e.info("relay", fmt.Sprintf("%s supports only protocol v1, which has no signed accepts: mail that it loses is not resent; last sync %s", url, e.timeAgo(r.okAt)),
			"ask the relay's operator to upgrade it")
	case refusesUs(r.state):
		row, err := e.storedSession(t, url)
		if err != nil {
			return err
		}
		e.reportRefusal(r, row, waiting)
	default:
		e.reportOutage(r)
	}
	if !worked(r.state) {
		return nil
	}
	switch age := e.now.Sub(e.at(r.okAt)); {
	case e.daemonRunning && age > maxSyncAge:
		e.warn("relay-pass", "the daemon is running, but its last sync with the relay was "+e.timeAgo(r.okAt), "check the daemon's log, then restart it")
	case !e.daemonRunning && age > maxSyncAgeWithoutDaemon:
		e.warn("relay-pass", "the last sync with the relay was "+e.timeAgo(r.okAt), runDaemon)
	}
	return nil
}

// worked reports whether the last pass went well.
func worked(state string) bool { return state == relayOK || state == relayV1 }

// nextSyncFix is the fix of what the next pass puts right.
func (e *checker) nextSyncFix() string {
	if e.daemonRunning {
		return "wait a minute for the daemon's next sync; if nothing changes, check its log"
	}
	return runDaemon
}

// describePin says which key a relay must have.
func describePin(r *relayRow) string {
	switch {
	case r.expected != "":
		return "only the key " + r.expected + ", given with --key, will be pinned"
	case r.key.IsZero():
		return "the first key that the relay presents will be pinned"
	}
	return "its key " + r.key.Fingerprint() + " is " + describePinSource(r)
}

func describePinSource(r *relayRow) string {
	if r.pinSource == "owner" {
		return "pinned with --key"
	}
	return "pinned on first use"
}

func (e *checker) reportKeyMismatch(r *relayRow) {
	want := r.expected + ", which was given with --key"
	if r.expected == "" {
		want = r.key.Fingerprint() + ", which was " + describePinSource(r)
	}
	e.fail("relay", fmt.Sprintf("%s presents the key %s, not %s: the relay is not being used", r.url, r.served, want),
		fmt.Sprintf("if the relay's operator confirms the new key, run agentmbx relay set %s --key %s", r.url, r.served))
}

// reportInUse is a relay whose last pass went well. The enrolment must be for the key
// that is pinned, the epoch of now and this host's key of now.
func (e *checker) reportInUse(r *relayRow) {
	facts := fmt.Sprintf("%s, epoch %s, last sync %s", describePin(r), r.epoch, e.timeAgo(r.okAt))
	if e.keys == nil {
		e.info("relay", r.url+": "+facts, "")
		return
	}
	if r.enrolled != r.key.String()+" "+r.epoch+" "+e.keys.key.Public().String() {
		e.warn("relay", fmt.Sprintf("not enrolled at %s with the current keys and epoch: %s", r.url, facts), e.nextSyncFix())
		return
	}
	e.ok("relay", "enrolled at "+r.url+": "+facts)
}

// refusesUs are the states of a relay that works and does not take this host.
func refusesUs(state string) bool {
	switch state {
	case relayEnrolFailed, relayRefused, relaySkew, relayDenied, relayNoToken, relayKeyless, relayPending:
		return true
	}
	return false
}

func (e *checker) reportRefusal(r *relayRow, row sessionRow, waiting int64) {
	own := ""
	if e.keys != nil {
		own = " (key " + e.keys.key.Public().Fingerprint() + ")"
	}
	fix := "ask the relay's operator to allow this host" + own + ", or use another relay: agentmbx relay set URL"
	switch {
	case r.state == relaySkew:
		fix = "correct this host's clock or the relay's; this host's reads " + wire.FormatTime(e.now)
	case r.cause == causeRevoked:
		fix = "if this host was restored from a backup made before agentmbx rotate-key, restore the newest keys.json; otherwise " + fix
	case row.reason == wire.ReasonRejected:
		fix = "ask the relay's operator to approve this host" + own + "; an invite does not undo a rejection"
	case r.state == relayDenied:
		fix = "ask the relay's operator or the account's administrator to unblock this host" + own + "; mail over the LAN is not affected"
	case r.state == relayNoToken || r.state == relayKeyless || row.reason != "" && r.state == relayEnrolFailed:
		fix = e.tokenFix(r.url, row.source, row.reason)
	}
	text := fmt.Sprintf("not enrolled at %s (%s %s): %s", r.url, r.state, e.forDuration(r.stateAt), r.detail)
	if r.state == relayPending {
		text, fix = e.describePendingApproval(r, row.reason)
	} else if left := e.at(r.holdUntil).Sub(e.now); left > 0 {
		text += "; next attempt in " + display.Approx(left)
	}
	e.warn("relay", text, fix)
	if waiting > 0 {
		e.fail("relay-mail", describeQueued(waiting, "message")+" for the relay, but this host is not enrolled", fix)
	}
}

// reportOutage is a relay whose last pass went wrong on its side or on the way.
func (e *checker) reportOutage(r *relayRow) {
	last := "no successful sync yet"
	if r.okAt > 0 {
		last = "last successful sync " + e.timeAgo(r.okAt)
	}
	text := fmt.Sprintf("%s: %s %s (%s): %s", r.url, r.state, e.forDuration(r.stateAt), last, r.detail)
	if r.expected != "" {
		text += "; " + describePin(r)
	}
	if fix := connectionFixes[r.cause]; fix != "" {
		e.warn("relay", text, fix)
		return
	}
	switch r.state {
	case relayFull:
		e.fail("relay", "no mail received from the relay "+e.forDuration(r.stateAt)+": "+r.detail,
			"list the items with agentmbx relay quarantine, then delete them with agentmbx relay quarantine discard ID...")
	case relayDown:
		e.warn("relay", text, "check the network and the relay's URL; until then mail stays queued or is sent over the LAN")
	case relayBadAnswer:
		e.warn("relay", text, "if the URL is wrong, run agentmbx relay set URL; otherwise report this to the relay's operator")
	case relayRotationLimit:
		e.fail("relay", text, "wait up to 24 hours, or ask the relay's operator to raise MBX_RELAY_LIMIT_ROTATIONS_PER_DAY")
	case relayOver:
		e.info("relay", text, e.nextSyncFix())
	default:
		e.warn("relay", text, "the host retries automatically; if the error persists, contact the relay's operator")
	}
}

// countWaitingForRelay counts the mail that the relay should take: what the LAN has
// failed at, or has no way for.
func countWaitingForRelay(t *tx) (int64, error) {
	return value[int64](t, `SELECT count(*) FROM outbox o JOIN peers p ON p.fold = o.fold
		WHERE o.attempts >= ? OR o.state = 'repush' OR p.addr = '' OR p.lan_failures > 0`, relayAfterAttempts)
}

// checkRelayedMail counts what the relay has taken and what became of the rest.
func (e *checker) checkRelayedMail(t *tx) error {
	type tally struct {
		n      int64
		oldest int64
	}
	byState := map[string]tally{}
	since := e.now.Add(-failureReportWindow).UnixMilli()
	err := t.each(`SELECT state, count(*), min(accepted_at) FROM relay_sent
		WHERE state IN ('relay-accepted', 'repush') OR state IN ('expired', 'rejected', 'unconfirmed') AND state_at > ? GROUP BY state`,
		[]any{since}, func(scan func(...any) error) error {
			var state string
			var c tally
			err := scan(&state, &c.n, &c.oldest)
			byState[state] = c
			return err
		})
	if err != nil {
		return err
	}
	if c := byState["relay-accepted"]; c.n > 0 {
		e.info("relay-mail", fmt.Sprintf("%s accepted by the relay and not confirmed yet, the oldest %s", display.Plural(c.n, "message"), e.timeAgo(c.oldest)), "")
	}
	if c := byState["repush"]; c.n > 0 {
		e.info("relay-mail", "resending "+display.Plural(c.n, "unconfirmed message"), "")
	}
	const days = " in the last 30 days"
	if c := byState["expired"]; c.n > 0 {
		e.warn("relay-mail", display.Plural(c.n, "message")+" expired at the relay"+days+": the recipient's host did not fetch the mail in time", "list the mail with agentmbx sent, and send it again when that host is online")
	}
	if c := byState["rejected"]; c.n > 0 {
		e.warn("relay-mail", display.Plural(c.n, "resent message")+" rejected"+days+": the recipient's host refused the mail or is no longer paired", "list the mail with agentmbx sent; pair again if that host was replaced, then send it again")
	}
	if c := byState["unconfirmed"]; c.n > 0 {
		e.warn("relay-mail", display.Plural(c.n, "message")+" unconfirmed"+days+": the relay accepted the mail, but the recipient's host never confirmed it", "list the mail with agentmbx sent; check whether it arrived, and if not, send it again")
	}
	return nil
}

// failureReportWindow is how long mail that came to nothing is reported.
const failureReportWindow = 30 * 24 * time.Hour

func (e *checker) checkQuarantine(t *tx) error {
	var total int64
	var reasons []string
	err := t.each("SELECT reason, count(*) FROM quarantine GROUP BY reason ORDER BY count(*) DESC, reason", nil, func(scan func(...any) error) error {
		var reason string
		var n int64
		err := scan(&reason, &n)
		total += n
		reasons = append(reasons, fmt.Sprintf("%d %s", n, reason))
		return err
	})
	if err == nil && total > 0 {
		e.warn("quarantine", fmt.Sprintf("%s from the relay could not be accepted: %s", display.Plural(total, "item"), few(reasons)),
			"list the items with agentmbx relay quarantine, then use its retry ID or discard ID command")
	}
	return err
}
