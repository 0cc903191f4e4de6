package hostdb

import (
	"strings"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// DiscardedRoute is the route of a message that the relay's operator has discarded.
type DiscardedRoute struct {
	HostID, Host, Sender, Subject string
	Uncertain                     bool // an earlier copy left the relay, or was handed over
}

// FindDiscarded returns the route that a notice is about, unless it is marked as discarded already.
func FindDiscarded(t *Tx, n wire.ExpiryNotice) (r DiscardedRoute, found bool, err error) {
	// The route may lack an accept, if the response was lost, or be cancelled already. A blocked
	// host misses its peers' rotations, so any key selects a message's only route.
	found, err = t.Get(`SELECT fold, p.name, m.sender, m.subject, coalesce(s.uncertain, 0) OR r.resend_at IS NOT NULL
		FROM routes r JOIN peers p USING (fold) LEFT JOIN relay_sent s USING (msg, fold) LEFT JOIN wires w USING (msg, fold) JOIN messages m ON m.id = r.msg
		WHERE r.msg = ?1 AND (w.msg IS NOT NULL OR r.state = 'unconfirmed') AND `+Stopped+` <> 'discarded'
		AND (?2 IN (p.key, s.target) OR fold IN (SELECT fold FROM retired_keys WHERE key = ?2) OR (SELECT count(*) FROM routes WHERE msg = ?1) = 1)`,
		[]any{n.ItemID, n.Target[:]}, &r.HostID, &r.Host, &r.Sender, &r.Subject, &r.Uncertain)
	return r, found, err
}

const fromDiscards = " FROM facts WHERE name GLOB '" + discardedFact + "*'"

// AddDiscard stores a line for the next alert about a mailbox's discarded mail.
func AddDiscard(t *Tx, mailbox, msg, hostID, line string) error {
	return SetFact(t, discardedFact+mailbox+" "+msg+" "+hostID, line)
}

// AnyDiscards reports whether any line of AddDiscard is stored.
func AnyDiscards(t *Tx) (bool, error) { return t.Exists("SELECT 1" + fromDiscards) }

// TakeDiscards deletes the lines of AddDiscard, and returns them by mailbox.
func TakeDiscards(t *Tx) (map[string][]string, error) {
	facts, err := t.Collect(func(f *[2]string) []any { return []any{&f[0], &f[1]} }, "SELECT name, value"+fromDiscards+" ORDER BY name")
	if err != nil {
		return nil, err
	}
	byMailbox := map[string][]string{}
	for _, f := range facts {
		mailbox := strings.Fields(f[0])[1]
		byMailbox[mailbox] = append(byMailbox[mailbox], f[1])
	}
	return byMailbox, t.Exec("DELETE" + fromDiscards)
}
