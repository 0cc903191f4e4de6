package host

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/display"
)

// outageGrace is how long the relay may be unusable, with no mail waiting here,
// before doctor fails.
const outageGrace = 10 * time.Minute

var faultFixes = map[fault]string{
	faultSession:   "apply the fix under the relay line above",
	faultPush:      "ask the relay's operator to check agentmbx relay status, and the logs and limits of any proxy in front of it",
	faultProxySize: "ask the relay's operator to raise the proxy's request size limit to 8 MiB (nginx: client_max_body_size 8m)",
	faultItemSize:  "ask the relay's operator to raise MBX_RELAY_LIMIT_MAX_ITEM_BYTES, or bring both hosts onto one LAN",
	faultQuota:     "start the peer's daemon so that it fetches its mail, or ask the relay's operator to raise the quota",
	faultRate:      "wait a minute; if it continues, ask the relay's operator to raise MBX_RELAY_LIMIT_PUSHES_PER_MINUTE",
	faultTarget:    "run agentmbx doctor on the peer: it must be enrolled at this relay; after its rotate-key, an older relay requires one LAN contact",
	faultSender:    "run agentmbx doctor and agentmbx peers on the peer: it must be paired with this host's current key",
	faultMessage:   "send the message again; if that fails too, pair the hosts again",
	faultNoRoute:   "run agentmbx relay set URL, or start the daemon without --no-lan",
}

// checkStuck reports mail that keeps failing, in either direction. A peer that is
// only offline is not a failure.
func (e *checker) checkStuck(t *tx) error {
	if version, err := schemaOf(t); err != nil || version < 3 { // doctor does not migrate
		return err
	}
	return errors.Join(e.checkFaults(t, mailQueue, "message"), e.checkFaults(t, receiptQueue, "receipt"),
		e.checkReceiving(t), e.checkFetched(t), e.checkUnknownKeys(t), e.checkUndelivered(t))
}

func (e *checker) checkFaults(t *tx, q queue, noun string) error {
	// A peer that the relay's current store has never known may simply be offline.
	// One that it accepted mail for has been revoked, or has a key unknown here.
	const wasEnrolled = "fold IN (SELECT s.fold FROM relay_sent s JOIN relays r ON r.url = ?2 AND r.epoch = s.epoch)"
	return t.each("SELECT fault, count(*), group_concat(DISTINCT fold), max(error), max("+wasEnrolled+") FROM "+q.table+" WHERE faults >= ?1 GROUP BY fault ORDER BY fault",
		[]any{repeated, e.config.relayURL(e.opts.RelayURL)}, func(scan func(...any) error) error {
			var f fault
			var n int64
			var hosts, reason string
			var enrolled bool
			if err := scan(&f, &n, &hosts, &reason, &enrolled); err != nil {
				return err
			}
			level := LevelFail
			if f == faultRate || f == faultTarget && !enrolled {
				level = LevelWarn
			}
			e.add(level, "sending", fmt.Sprintf("%s for %s failed repeatedly: %s", display.Plural(n, noun), few(strings.Split(hosts, ",")), reason), faultFixes[f])
			return nil
		})
}

func (e *checker) checkReceiving(t *tx) error {
	l, err := loadLink(t, e.config.relayURL(e.opts.RelayURL))
	if err != nil || l.failures < repeated {
		return err
	}
	text := "mail could not be fetched from the relay " + e.forDuration(l.behindSince)
	switch {
	case l.pullError != "":
		e.fail("receiving", text+": "+l.pullError, faultFixes[faultPush])
	case e.now.Sub(e.at(l.behindSince)) >= outageGrace:
		e.fail("receiving", text, faultFixes[faultSession])
	}
	return nil
}

// checkFetched reports mail that a peer keeps fetching without confirming it,
// although it has sent receipts before.
func (e *checker) checkFetched(t *tx) error {
	hosts, err := column[string](t, `SELECT p.name FROM relay_sent s JOIN peers p USING (fold) JOIN routes r USING (msg, fold)
		WHERE s.state IN ('relay-accepted', 'repush') AND s.fetched >= ? AND p.confirms AND instr(r.recipients, '@') ORDER BY p.name`, repeated)
	if n := int64(len(hosts)); n > 0 {
		e.fail("sending", fmt.Sprintf("%s for %s left the relay repeatedly without being confirmed", display.Plural(n, "message"), few(slices.Compact(hosts))),
			"run agentmbx doctor and agentmbx relay quarantine on the peer; an older version learns a rotated key only over the LAN")
	}
	return err
}

// checkUnknownKeys reports mail, in either direction, that waits for a rotation
// which the relay does not pass on.
func (e *checker) checkUnknownKeys(t *tx) error {
	const fix = "run both daemons on one LAN once, or upgrade the relay and both hosts"
	from, err := peersWithUnknownKeys(t)
	if err != nil {
		return err
	}
	if len(from) > 0 {
		e.fail("receiving", "mail from "+few(from)+" is in quarantine because it is signed by an unknown key",
			"if the peer ran rotate-key, "+fix+"; otherwise run agentmbx relay quarantine discard ID")
	}
	l, err := loadLink(t, e.config.relayURL(e.opts.RelayURL))
	if err != nil || !l.older() {
		return err
	}
	to, err := column[string](t, `SELECT DISTINCT s.fold FROM relay_sent s JOIN wires w USING (msg, fold) JOIN rotation_peers USING (fold) JOIN rotations r USING (new_key)
		WHERE s.state IN ('relay-accepted', 'repush') AND w.sealed_at >= r.at ORDER BY 1`)
	if len(to) > 0 {
		e.fail("sending", few(to)+" cannot verify this host's mail: the relay is too old to pass on the new key", fix)
	}
	return err
}

// peersWithUnknownKeys returns the peers in whose name quarantined mail was pushed
// by a key that a rotation lookup has had time to explain, and has not.
func peersWithUnknownKeys(t *tx) (names []string, err error) {
	peers, err := allPeers(t)
	if err != nil {
		return nil, err
	}
	for _, p := range peers {
		senders, err := column[string](t, "SELECT DISTINCT sender FROM quarantine WHERE claims = ? AND kind = 'envelope' AND reason = ? AND at <= ?",
			p.hostID, resultBadSignature, t.now-sessionCheckInterval.Milliseconds())
		if err != nil {
			return nil, err
		}
		keys, err := keysOf(t, p)
		if err != nil {
			return nil, err
		}
		for _, key := range keys {
			senders = slices.DeleteFunc(senders, func(s string) bool { return s == key.String() })
		}
		if len(senders) > 0 {
			names = append(names, p.name)
		}
	}
	return names, nil
}

// checkUndelivered reports the failed mail that checkRelayedMail does not cover.
func (e *checker) checkUndelivered(t *tx) error {
	n, err := value[int64](t, `SELECT count(DISTINCT msg) FROM routes r LEFT JOIN relay_sent s USING (msg, fold)
		WHERE r.state IN ('undelivered', 'unconfirmed') AND r.at > ? AND coalesce(s.state, 'settled') = 'settled'`, e.now.Add(-failureReportWindow).UnixMilli())
	if n > 0 {
		e.warn("sending", display.Plural(n, "message")+" not delivered in the last 30 days", "agentmbx sent shows the cause; fix it and send again")
	}
	return err
}
