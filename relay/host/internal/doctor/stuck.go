package doctor

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/util/display"
)

// outageGrace is how long the relay may be unusable, with no mail waiting here,
// before doctor fails.
const outageGrace = 10 * time.Minute

const checkTheRelay = "ask the relay's operator to check agentmbx relay status, and the logs and limits of any proxy in front of it"

var faultFixes = map[hostdb.Fault]string{
	hostdb.FaultSession:   "apply the fix under the relay line above",
	hostdb.FaultPush:      checkTheRelay,
	hostdb.FaultItem:      checkTheRelay,
	hostdb.FaultProxySize: "ask the relay's operator to raise the proxy's request size limit to 8 MiB (nginx: client_max_body_size 8m)",
	hostdb.FaultItemSize:  "ask the relay's operator to raise MBX_RELAY_LIMIT_MAX_ITEM_BYTES, or bring both hosts onto one LAN",
	hostdb.FaultQuota:     "start the daemon of the host that the refusal names so that it fetches its mail, or ask the relay's operator to raise the quota",
	hostdb.FaultQuotaSize: "start the daemon of the host that the refusal names so that it fetches its mail, or ask the relay's operator to raise the quota in bytes",
	hostdb.FaultRate:      "wait a minute; if it continues, ask the relay's operator to raise MBX_RELAY_LIMIT_PUSHES_PER_MINUTE",
	hostdb.FaultTarget:    "run agentmbx doctor on the peer: it must be enrolled at this relay; after its rotate-key, an older relay requires one LAN contact",
	hostdb.FaultSender:    "run agentmbx doctor and agentmbx peers on the peer: it must be paired with this host's current key",
	hostdb.FaultMessage:   "send the message again; if that fails too, pair the hosts again",
	hostdb.FaultNoRoute:   "run agentmbx relay set URL, or start the daemon without --no-lan",
}

// checkStuck reports mail that keeps failing, in either direction. A peer that is
// only offline is not a failure.
func (c *checker) checkStuck(t *hostdb.Tx) error {
	if c.schemaVersion < 3 {
		return nil
	}
	return errors.Join(c.checkFaults(t, hostdb.MailQueue, "message"), c.checkFaults(t, hostdb.ReceiptQueue, "receipt"),
		c.checkReceiving(t), c.checkFetched(t), c.checkUnknownKeys(t), c.checkUndelivered(t))
}

func (c *checker) checkFaults(t *hostdb.Tx, q hostdb.Queue, noun string) error {
	// A peer that has not been seen at the relay in this epoch may simply be offline. If the
	// relay accepted mail for it earlier, the peer has been revoked or has a key that this
	// host does not know.
	const wasEnrolled = "fold IN (SELECT s.fold FROM relay_sent s JOIN relays r ON r.url = ?2 AND r.epoch = s.epoch)"
	return t.Each("SELECT fault, count(*), group_concat(DISTINCT fold), max(error), max("+wasEnrolled+"), instr(?3, ' ' || fold || ' ') > 0 AS revoked FROM "+
		q.Table+" WHERE faults >= ?1 GROUP BY fault, revoked ORDER BY fault, revoked",
		[]any{hostdb.RepeatedFailures, c.relayURL(), " " + strings.Join(c.revoked, " ") + " "}, func(scan func(...any) error) error {
			var f hostdb.Fault
			var n int64
			var hosts, reason string
			var enrolled, revoked bool
			if err := scan(&f, &n, &hosts, &reason, &enrolled, &revoked); err != nil {
				return err
			}
			level, fix := LevelFail, faultFixes[f]
			notYetEnrolled := f == hostdb.FaultTarget && !enrolled
			if revoked {
				fix = "the peer is no longer enrolled: apply the fix under the revoked line above"
			} else if f == hostdb.FaultRate || notYetEnrolled {
				level = LevelWarn
			}
			c.add(level, "sending", fmt.Sprintf("%s for %s failed repeatedly: %s", display.Plural(n, noun), JoinNames(strings.Split(hosts, ",")), reason), fix)
			return nil
		})
}

func (c *checker) checkReceiving(t *hostdb.Tx) error {
	l, err := hostdb.LoadLink(t, c.relayURL())
	if err != nil || l.Failures < hostdb.RepeatedFailures {
		return err
	}
	text := "mail could not be fetched from the relay " + c.forDuration(l.BehindSince)
	switch {
	case l.PullError != "":
		c.fail("receiving", text+": "+l.PullError, checkTheRelay)
	case c.now.Sub(time.UnixMilli(l.BehindSince)) >= outageGrace:
		c.fail("receiving", text, faultFixes[hostdb.FaultSession])
	}
	return nil
}

// checkFetched reports mail that a peer keeps fetching without confirming it,
// although it has sent receipts before.
func (c *checker) checkFetched(t *hostdb.Tx) error {
	hosts, err := t.Column[string](`SELECT p.name FROM relay_sent s JOIN peers p USING (fold) JOIN routes r USING (msg, fold)
		WHERE s.state IN ('relay-accepted', 'repush') AND s.fetched >= ? AND p.confirms AND instr(r.recipients, '@') ORDER BY p.name`, hostdb.RepeatedFailures)
	if n := int64(len(hosts)); n > 0 {
		c.fail("sending", fmt.Sprintf("%s for %s left the relay repeatedly without being confirmed", display.Plural(n, "message"), JoinNames(slices.Compact(hosts))),
			"run agentmbx doctor and agentmbx relay quarantine on the peer; an older version learns a rotated key only over the LAN")
	}
	return err
}

// checkUnknownKeys reports mail, in either direction, that is stuck because the relay does
// not pass on a key rotation.
func (c *checker) checkUnknownKeys(t *hostdb.Tx) error {
	const fix = "run both daemons on one LAN once, or upgrade the relay and both hosts"
	from, err := peersWithUnknownKeys(t)
	if err != nil {
		return err
	}
	if len(from) > 0 {
		c.fail("receiving", "mail from "+JoinNames(from)+" is in quarantine because it is signed by an unknown key",
			"if the peer ran rotate-key, "+fix+"; otherwise run agentmbx relay quarantine discard ID")
	}
	l, err := hostdb.LoadLink(t, c.relayURL())
	if err != nil || !l.IsOlderRelay() {
		return err
	}
	to, err := t.Column[string](`SELECT DISTINCT s.fold FROM relay_sent s JOIN wires w USING (msg, fold) JOIN rotation_peers USING (fold) JOIN rotations r USING (new_key)
		WHERE s.state IN ('relay-accepted', 'repush') AND w.sealed_at >= r.at ORDER BY 1`)
	if len(to) > 0 {
		c.fail("sending", JoinNames(to)+" cannot verify this host's mail: the relay is too old to pass on the new key", fix)
	}
	return err
}

// peersWithUnknownKeys returns the peers that quarantined mail names as its sender,
// although an unknown key pushed it. It ignores mail so recent that a rotation lookup may
// not have run yet.
func peersWithUnknownKeys(t *hostdb.Tx) (names []string, err error) {
	peers, err := hostdb.AllPeers(t)
	if err != nil {
		return nil, err
	}
	for _, p := range peers {
		senders, err := t.Column[string]("SELECT DISTINCT sender FROM quarantine WHERE claims = ? AND kind = 'envelope' AND reason = ? AND at <= ?",
			p.HostID, hostdb.BadSignature, t.Now-hostdb.SessionCheckInterval.Milliseconds())
		if err != nil {
			return nil, err
		}
		keys, err := hostdb.KeysOf(t, p)
		if err != nil {
			return nil, err
		}
		for _, key := range keys {
			senders = slices.DeleteFunc(senders, func(s string) bool { return s == key.String() })
		}
		if len(senders) > 0 {
			names = append(names, p.Name)
		}
	}
	return names, nil
}

// checkUndelivered reports the failed mail that checkRelayedMail does not cover.
func (c *checker) checkUndelivered(t *hostdb.Tx) error {
	n, err := t.Value[int64](`SELECT count(DISTINCT msg) FROM routes r LEFT JOIN relay_sent s USING (msg, fold)
		WHERE r.state IN ('undelivered', 'unconfirmed') AND r.at > ? AND coalesce(s.state, 'settled') = 'settled'
		AND `+hostdb.Stopped+` <> 'cancelled'`, c.now.Add(-failureReportWindow).UnixMilli())
	if n > 0 {
		c.warn("sending", display.Plural(n, "message")+" not delivered in the last 30 days", "agentmbx sent shows the cause; fix it and send again")
	}
	return err
}
