package doctor

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdir"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// checkClock warns about stored times that are in the future, which mean that the clock was
// ahead then or is behind now.
func (c *checker) checkClock(t *hostdb.Tx) error {
	latest, err := t.Value[int64](`SELECT max((SELECT coalesce(max(at), 0) FROM messages), (SELECT coalesce(max(at), 0) FROM audit),
		(SELECT coalesce(max(queued_at), 0) FROM outbox), (SELECT coalesce(max(max(seen_at, paired_at)), 0) FROM peers),
		(SELECT coalesce(max(max(state_at, ok_at)), 0) FROM relays), (SELECT coalesce(max(state_at), 0) FROM relay_sent))`)
	if ahead := time.UnixMilli(latest).Sub(c.now); err == nil && ahead > wire.MaxAhead {
		c.warn("clock", "the clock has moved backwards: host.db has entries dated "+display.Approx(ahead)+" in the future",
			fmt.Sprintf("check the clock, which reads %s; if it is correct, queued mail resumes by %s", wire.FormatTime(c.now), wire.FormatTime(time.UnixMilli(latest))))
	}
	return err
}

// maxPeerLines is the most peers whose problems are listed individually.
const maxPeerLines = 10

func (c *checker) checkPeers(t *hostdb.Tx) error {
	peers, err := hostdb.AllPeers(t)
	if err != nil {
		return err
	}
	refusedName, err := hostdb.Fact(t, hostdb.RefusedNameFact)
	if err != nil {
		return err
	}
	if len(peers) == 0 && refusedName != "" {
		c.warn("peers", "no host is paired: a link was refused, because another host is named "+refusedName, "run agentmbx join LINK --name NAME with another name")
		return nil
	}
	if len(peers) == 0 {
		c.info("peers", "no host is paired", "run agentmbx pair here, then agentmbx join on the other machine")
		return nil
	}
	c.ok("peers", display.Plural(len(peers), "host")+" paired")
	if len(peers) > wire.MaxSenders && c.relayURL() != "" {
		c.warn("peers", fmt.Sprintf("over %d hosts are paired: no sender list is published, so any host enrolled at the relay can send mail to this one", wire.MaxSenders),
			"remove unused peers: agentmbx peers remove NAME")
	}
	var idle []string
	var warnings []Check
	for _, p := range peers {
		if slices.Contains(c.revoked, p.HostID) {
			continue
		}
		if p.AdRefused != "" {
			warnings = append(warnings, Check{
				Text: fmt.Sprintf("rejected the encryption key that the relay has for %s: %s", p.Name, p.AdRefused),
				Fix:  "mail for " + p.Name + " stays queued until its daemon publishes a valid key or connects over the LAN",
			})
			continue
		}
		if !p.EncKey.IsZero() || !p.AdKey.IsZero() {
			continue
		}
		n, err := t.Value[int64]("SELECT count(*) FROM outbox WHERE fold = ? AND error <> ''", p.HostID)
		if err != nil {
			return err
		}
		if n == 0 {
			idle = append(idle, p.Name)
			continue
		}
		warnings = append(warnings, Check{
			Text: fmt.Sprintf("%s for %s, whose encryption key is not known yet", describeQueued(n), p.Name),
			Fix:  "start the daemon on that host; it must be on the same LAN or use the same relay",
		})
	}
	for _, w := range warnings[:min(len(warnings), maxPeerLines)] {
		c.warn("sealing-key", w.Text, w.Fix)
	}
	if more := len(warnings) - maxPeerLines; more > 0 {
		c.warn("sealing-key", "no usable encryption key for "+display.Plural(more, "more peer"), "run agentmbx peers --json and check enc_key and enc_ad_refused")
	}
	if len(idle) > 0 {
		c.info("sealing-key", "no encryption key yet for "+JoinNames(idle)+": it is fetched when mail is first sent", "")
	}
	return nil
}

func describeQueued(n int64) string {
	return display.PluralOf(n, "message is", "messages are") + " queued"
}

func (c *checker) checkTokens(t *hostdb.Tx) error {
	var n, last int64
	_, err := t.Get("SELECT count(*), coalesce(max(expires_at), 0) FROM pair_tokens WHERE expires_at > ?1 AND expires_at <= ?1 + ?2 AND failures < ?3",
		[]any{t.Now, hostdb.MaxTokenLife.Milliseconds(), hostdb.MaxTokenFailures}, &n, &last)
	if err == nil && n > 0 {
		c.info("pairing", fmt.Sprintf("%s; the last expires in %s", display.Plural(n, "unused token"), display.Approx(time.UnixMilli(last).Sub(c.now))), "")
	}
	if err != nil {
		return err
	}
	p, err := hostdb.LoadPairings(t)
	if err != nil {
		return err
	}
	hasJobLinks := len(p.JobLinks()) > 0
	p.Offers = slices.DeleteFunc(p.Offers, hostdb.PairOffer.IsForJobs) // checkJobLinks reports them
	if open := p.OpenLinks(t.Now); open > 0 {
		fix := "to make them invalid, run: agentmbx pair --cancel"
		if hasJobLinks { // which that would cancel too
			fix = "to make one invalid, find it in agentmbx pair --list, and run: agentmbx pair --cancel ID"
		}
		c.info("pairing", display.Plural(open, "unused link"), fix)
	}
	for _, join := range p.Joins {
		c.warn("pairing", join.Host+" has not confirmed the pairing yet, so mail to it waits", "run agentmbx daemon before the link expires, and have that host's daemon run too")
	}
	if p.Problem != "" {
		c.warn("pairing", "pairing through the relay is delayed: "+p.Problem, "if this lasts, pair again with a new link")
	}
	return nil
}

func (c *checker) checkOutbox(t *hostdb.Tx) error {
	var n, again int64
	if _, err := t.Get("SELECT count(*), coalesce(sum(state = 'repush'), 0) FROM outbox", nil, &n, &again); err != nil {
		return err
	}
	if n == 0 {
		c.ok("outbox", "empty")
		return nil
	}
	var queued int64
	var reason, hostID string
	_, err := t.Get("SELECT queued_at, error, fold FROM outbox ORDER BY queued_at, msg, fold LIMIT 1", nil, &queued, &reason, &hostID)
	if err != nil {
		return err
	}
	text := describeQueued(n)
	if again > 0 {
		text += fmt.Sprintf(" (%d to be resent to the relay)", again)
	}
	text += ", the oldest " + c.forDuration(queued)
	if reason != "" {
		text += "; last error for " + hostID + ": " + reason
	}
	c.info("outbox", text, "")
	return nil
}

func (c *checker) checkReceipts(t *hostdb.Tx) error {
	var n, old int64
	var hosts string
	_, err := t.Get(`SELECT count(*), coalesce(sum(error = ?1), 0), coalesce(group_concat(DISTINCT fold ORDER BY fold) FILTER (WHERE error = ?1), '')
		FROM receipts_out`, []any{hostdb.ReceiptsUnsupported}, &n, &old, &hosts)
	if err == nil && n-old > 0 {
		c.info("receipts", display.Plural(n-old, "receipt")+" waiting to be sent to other hosts", "")
	}
	if err == nil && old > 0 {
		c.info("receipts", fmt.Sprintf("%s for hosts whose version does not support receipts: %s", display.Plural(old, "receipt"), JoinNames(strings.Split(hosts, ","))), "upgrade agentmbx on those hosts; unsent receipts are dropped after 72 hours")
	}
	return err
}

// checkRotations reports key rotations that are incomplete, or that the relay or peers have
// not accepted yet.
func (c *checker) checkRotations(t *hostdb.Tx) error {
	c.checkStagedKeys()
	if c.keys != nil {
		for _, record := range c.keys.Rotations {
			r, err := wire.ParseUnverifiedRotation(record)
			if err != nil {
				return err
			}
			known, err := hostdb.HasRotation(t, r.NewPub)
			if err != nil {
				return err
			}
			if !known {
				c.warn("rotation", "this host's key was rotated, but the new key has not been announced yet", c.nextSyncFix())
			}
		}
	}
	if url := c.relayURL(); url != "" {
		var n int64
		var refused string
		_, err := t.Get("SELECT count(*), coalesce(max(refused), '') FROM rotations WHERE relay NOT IN (?1, 'assumed') AND NOT EXISTS (SELECT 1 FROM relays WHERE url = ?1 AND state = ?2)",
			[]any{url, hostdb.RelayRotationLimit}, &n, &refused)
		switch {
		case err != nil:
			return err
		case refused != "":
			c.warn("rotation", "the relay rejected this host's new key: "+refused, "contact the relay's operator; if the new key itself is the cause, rotate again: agentmbx rotate-key")
		case n > 0:
			c.warn("rotation", "the relay has not accepted this host's new key yet", c.nextSyncFix())
		}
	}
	refusing, err := t.Column[string](`SELECT coalesce(p.name, q.fold) || ' (' || q.refused || ')' FROM rotation_peers q LEFT JOIN peers p ON p.fold = q.fold
		WHERE q.refused <> '' GROUP BY q.fold ORDER BY q.fold`)
	if err != nil {
		return err
	}
	if len(refusing) > 0 {
		c.warn("rotation", "this host's new key was rejected by "+JoinNames(refusing), "pair again: run agentmbx peers remove NAME, have the peer remove this host too, then run agentmbx pair and join")
	}
	var oldest int64 // the same in every row
	names, err := t.Collect(func(name *string) []any { return []any{name, &oldest} },
		`SELECT coalesce(p.name, q.fold), min(min(r.at)) OVER () FROM rotation_peers q JOIN rotations r ON r.new_key = q.new_key
		LEFT JOIN peers p ON p.fold = q.fold WHERE q.refused = '' GROUP BY q.fold ORDER BY q.fold`)
	if err != nil || len(names) == 0 {
		return err
	}
	text := "this host's new key is not confirmed yet by " + JoinNames(names) + " (rotated " + c.timeAgo(oldest) + ")"
	fix := "peers learn it from the relay or over the LAN (older versions only over the LAN); send each a message to check"
	if c.now.Sub(time.UnixMilli(oldest)) > 24*time.Hour {
		c.warn("rotation", text, fix)
	} else {
		c.info("rotation", text, fix)
	}
	return nil
}

func (c *checker) checkStagedKeys() {
	staged, err := hostdir.ReadKeys(filepath.Join(c.opts.Home, hostdir.NextKeysFile))
	switch {
	case errors.Is(err, os.ErrNotExist):
	case err == nil && c.canFinishRotation(staged):
		c.warn("rotation", "a key rotation was interrupted", "run agentmbx rotate-key to finish it")
	default:
		c.warn("rotation", hostdir.NextKeysFile+" is not a valid rotation of "+hostdir.KeysFile, "move "+hostdir.NextKeysFile+" away, then run agentmbx rotate-key")
	}
}

// canFinishRotation reports whether staged follows the current keys. If those could not be
// read, it assumes so.
func (c *checker) canFinishRotation(staged *hostdir.Keyring) bool {
	return c.keys == nil || staged.Follows(c.keys)
}

// checkMailboxes warns about mailboxes that may exist only because a sender mistyped a name.
func (c *checker) checkMailboxes(t *hostdb.Tx) error {
	names, err := hostdb.NewMailboxes(t)
	if len(names) > 0 {
		c.warn("mailboxes", "arriving mail created mailboxes that nobody has used: "+JoinNames(names),
			"read the mail: agentmbx inbox NAME; if the name is a mistake, run: agentmbx mailbox remove NAME --move-to owner")
	}
	return err
}
