package host

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/agentmbx/agentmbx/relay/display"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// checkClock looks for what this host stored at a time that has not come yet:
// its clock was ahead then, or is behind now.
func (e *checker) checkClock(t *tx) error {
	latest, err := value[int64](t, `SELECT max((SELECT coalesce(max(at), 0) FROM messages), (SELECT coalesce(max(at), 0) FROM audit),
		(SELECT coalesce(max(queued_at), 0) FROM outbox), (SELECT coalesce(max(max(seen_at, paired_at)), 0) FROM peers),
		(SELECT coalesce(max(max(state_at, ok_at)), 0) FROM relays), (SELECT coalesce(max(state_at), 0) FROM relay_sent))`)
	if ahead := e.at(latest).Sub(e.now); err == nil && ahead > wire.MaxAhead {
		e.warn("clock", "the clock has moved backwards: host.db has entries dated "+display.Approx(ahead)+" in the future",
			fmt.Sprintf("check the clock, which reads %s; if it is correct, queued mail resumes by %s", wire.FormatTime(e.now), wire.FormatTime(e.at(latest))))
	}
	return err
}

// checkDaemon says whether mail moves at all. A host that has nobody to write
// to does not need a daemon yet.
func (e *checker) checkDaemon(t *tx) error {
	needed, err := value[bool](t, "SELECT EXISTS (SELECT 1 FROM peers) OR EXISTS (SELECT 1 FROM pair_tokens WHERE expires_at > ?)", t.now)
	if err != nil || e.lockUnknown {
		return err
	}
	switch {
	case e.daemonRunning:
		e.ok("daemon", "running")
	case needed:
		e.warn("daemon", "not running: mail is not sent or received", runDaemon)
	default:
		e.info("daemon", "not running", runDaemon)
	}
	return nil
}

// maxPeerLines is how many peers with trouble get a line of their own.
const maxPeerLines = 10

// checkPeers looks at the paired hosts and at whether mail for them can be sealed.
func (e *checker) checkPeers(t *tx) error {
	peers, err := allPeers(t)
	if err != nil {
		return err
	}
	if len(peers) == 0 {
		e.info("peers", "no host is paired", "run agentmbx pair here, then agentmbx join on the other machine")
		return nil
	}
	e.ok("peers", display.Plural(len(peers), "host")+" paired")
	if len(peers) > wire.MaxSenders && e.config.relayURL(e.opts.RelayURL) != "" {
		e.warn("peers", fmt.Sprintf("over %d hosts are paired: no sender list is published, so any host enrolled at the relay can send mail to this one", wire.MaxSenders),
			"remove unused peers: agentmbx peers remove NAME")
	}
	var idle []string
	var warnings []Check
	for _, p := range peers {
		if p.adRefused != "" {
			warnings = append(warnings, Check{
				Text: fmt.Sprintf("rejected the encryption key that the relay has for %s: %s", p.name, p.adRefused),
				Fix:  "mail for " + p.name + " stays queued until its daemon publishes a valid key or connects over the LAN",
			})
			continue
		}
		if !p.enc.IsZero() || !p.adKey.IsZero() {
			continue
		}
		n, err := value[int64](t, "SELECT count(*) FROM outbox WHERE fold = ? AND error <> ''", p.hostID)
		if err != nil {
			return err
		}
		if n == 0 {
			idle = append(idle, p.name)
			continue
		}
		warnings = append(warnings, Check{
			Text: fmt.Sprintf("%s for %s, whose encryption key is not known yet", describeQueued(n, "message"), p.name),
			Fix:  "start the daemon on that host; it must be on the same LAN or use the same relay",
		})
	}
	for _, w := range warnings[:min(len(warnings), maxPeerLines)] {
		e.warn("sealing-key", w.Text, w.Fix)
	}
	if more := len(warnings) - maxPeerLines; more > 0 {
		e.warn("sealing-key", "no usable encryption key for "+display.Plural(more, "more peer"), "run agentmbx peers --json and check enc_key and enc_ad_refused")
	}
	if len(idle) > 0 {
		e.info("sealing-key", "no encryption key yet for "+few(idle)+": it is fetched when mail is first sent", "")
	}
	return nil
}

func describeQueued(n int64, what string) string {
	if n == 1 {
		return "1 " + what + " is queued"
	}
	return display.Plural(n, what) + " are queued"
}

func (e *checker) checkTokens(t *tx) error {
	var n, last int64
	_, err := t.get("SELECT count(*), coalesce(max(expires_at), 0) FROM pair_tokens WHERE expires_at > ?1 AND expires_at <= ?1 + ?2 AND failures < ?3",
		[]any{t.now, MaxTokenLife.Milliseconds(), maxTokenFailures}, &n, &last)
	if err == nil && n > 0 {
		e.info("pairing", fmt.Sprintf("%s; the last expires in %s", display.Plural(n, "unused token"), display.Approx(e.at(last).Sub(e.now))), "")
	}
	return err
}

func (e *checker) checkOutbox(t *tx) error {
	var n, again int64
	if _, err := t.get("SELECT count(*), coalesce(sum(state = 'repush'), 0) FROM outbox", nil, &n, &again); err != nil {
		return err
	}
	if n == 0 {
		e.ok("outbox", "empty")
		return nil
	}
	var queued int64
	var reason, hostID string
	_, err := t.get("SELECT queued_at, error, fold FROM outbox ORDER BY queued_at, msg, fold LIMIT 1", nil, &queued, &reason, &hostID)
	if err != nil {
		return err
	}
	text := describeQueued(n, "message")
	if again > 0 {
		text += fmt.Sprintf(" (%d to be resent to the relay)", again)
	}
	text += ", the oldest " + e.forDuration(queued)
	if reason != "" {
		text += "; last error for " + hostID + ": " + reason
	}
	e.info("outbox", text, "")
	return nil
}

func (e *checker) checkReceipts(t *tx) error {
	var n, old int64
	var hosts []string
	err := t.each("SELECT fold, count(*), coalesce(sum(error = ?), 0) FROM receipts_out GROUP BY fold ORDER BY fold", []any{receiptsUnknown}, func(scan func(...any) error) error {
		var hostID string
		var all, tooOld int64
		err := scan(&hostID, &all, &tooOld)
		n, old = n+all, old+tooOld
		if tooOld > 0 {
			hosts = append(hosts, hostID)
		}
		return err
	})
	if err == nil && n-old > 0 {
		e.info("receipts", display.Plural(n-old, "receipt")+" waiting to be sent to other hosts", "")
	}
	if err == nil && old > 0 {
		e.info("receipts", fmt.Sprintf("%s for hosts whose version does not support receipts: %s", display.Plural(old, "receipt"), few(hosts)), "upgrade agentmbx on those hosts; unsent receipts are dropped after 72 hours")
	}
	return err
}

// checkRotations looks for a change of this host's keys that is not complete,
// or that others have not heard of.
func (e *checker) checkRotations(t *tx) error {
	e.checkStagedKeys()
	if e.keys != nil {
		for _, record := range e.keys.rotations {
			r, err := wire.ParseRotation(record)
			if err != nil {
				return err
			}
			known, err := hasRotation(t, r.NewPub)
			if err != nil {
				return err
			}
			if !known {
				e.warn("rotation", "this host's key was rotated, but the new key has not been announced yet", e.nextSyncFix())
			}
		}
	}
	if url := e.config.relayURL(e.opts.RelayURL); url != "" {
		var n int64
		var refused string
		_, err := t.get("SELECT count(*), coalesce(max(refused), '') FROM rotations WHERE relay <> ?1 AND NOT EXISTS (SELECT 1 FROM relays WHERE url = ?1 AND state = ?2)",
			[]any{url, relayRotationLimit}, &n, &refused)
		switch {
		case err != nil:
			return err
		case refused != "":
			e.warn("rotation", "the relay rejected this host's new key: "+refused, "contact the relay's operator; if the new key itself is the cause, rotate again: agentmbx rotate-key")
		case n > 0:
			e.warn("rotation", "the relay has not accepted this host's new key yet", e.nextSyncFix())
		}
	}
	refusing, err := column[string](t, `SELECT coalesce(p.name, q.fold) || ' (' || q.refused || ')' FROM rotation_peers q LEFT JOIN peers p ON p.fold = q.fold
		WHERE q.refused <> '' GROUP BY q.fold ORDER BY q.fold`)
	if err != nil {
		return err
	}
	if len(refusing) > 0 {
		e.warn("rotation", "this host's new key was rejected by "+few(refusing), "pair again: remove the peer on both sides with agentmbx peers remove, then agentmbx pair and join")
	}
	var names []string
	var oldest int64
	err = t.each(`SELECT coalesce(p.name, q.fold), min(r.at) FROM rotation_peers q JOIN rotations r ON r.new_key = q.new_key LEFT JOIN peers p ON p.fold = q.fold
		WHERE q.refused = '' GROUP BY q.fold ORDER BY q.fold`, nil, func(scan func(...any) error) error {
		var name string
		var at int64
		err := scan(&name, &at)
		names = append(names, name)
		if oldest == 0 || at < oldest {
			oldest = at
		}
		return err
	})
	if err != nil || len(names) == 0 {
		return err
	}
	text := "this host's new key is not confirmed yet by " + few(names) + " (rotated " + e.timeAgo(oldest) + ")"
	fix := "peers learn it from the relay or over the LAN (older versions only over the LAN); send each a message to check"
	if e.now.Sub(e.at(oldest)) > 24*time.Hour {
		e.warn("rotation", text, fix)
	} else {
		e.info("rotation", text, fix)
	}
	return nil
}

// checkStagedKeys looks for a rotation that was begun.
func (e *checker) checkStagedKeys() {
	staged, err := readKeys(filepath.Join(e.opts.Home, nextKeys))
	if err == nil && (e.keys == nil || staged.follows(e.keys)) {
		e.warn("rotation", "a key rotation was interrupted", "run agentmbx rotate-key to finish it")
	} else if !errors.Is(err, os.ErrNotExist) {
		e.warn("rotation", nextKeys+" is not a valid rotation of "+keysFile, "move "+nextKeys+" away, then run agentmbx rotate-key")
	}
}
