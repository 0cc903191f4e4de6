package host

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay/display"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// SentMessage is a message that this host sent, with its delivery progress.
type SentMessage struct {
	Message
	Routes        []Route        `json:"routes"`
	Confirmations []Confirmation `json:"confirmations"`
}

// Route is the delivery state of a message to one host. State is queued, handed-over (the
// host accepted it over the LAN), relay-accepted, confirmed (a receipt arrived),
// undelivered or unconfirmed.
type Route struct {
	Host     string    `json:"host"`
	To       []string  `json:"to"`
	State    string    `json:"state"`
	At       time.Time `json:"at"`
	Relay    string    `json:"relay_state,omitempty"` // state of the relay's copy
	Attempts int       `json:"attempts,omitempty"`
	Error    string    `json:"error,omitempty"` // why it is waiting, or why it failed

	// Stopped is "discarded" or "cancelled" if the relay's operator or the sender ended the
	// route. State is then undelivered, or unconfirmed if a copy may arrive anyway.
	Stopped string `json:"stopped,omitempty"`
}

// Confirmation is the latest delivery state that a recipient's host reported in a receipt.
type Confirmation struct {
	Recipient string    `json:"recipient"`
	State     string    `json:"state"`
	At        time.Time `json:"at"`
	Note      string    `json:"note,omitempty"`
	Did       string    `json:"did,omitempty"`

	// NewMailbox reports that mail created the mailbox, and that nobody had used it when
	// this message arrived. The name may be mistyped. A later state clears it.
	NewMailbox bool `json:"new_mailbox,omitempty"`
}

// SentMail returns a message that this host sent.
func (h *Host) SentMail(ctx context.Context, id string) (m SentMessage, err error) {
	err = h.db.Read(ctx, func(t *tx) error {
		var env []byte
		found, err := t.Get("SELECT envelope, at FROM messages WHERE id = ? AND origin = ''", []any{id}, &env, hostdb.ScanMillis(&m.StoredAt))
		if err != nil {
			return err
		}
		if !found {
			return fmt.Errorf("%s: %w was sent from here", display.Line(id), ErrNoMessage)
		}
		if err := m.fillFromEnvelope(env); err != nil {
			return err
		}
		return m.loadProgress(t, id)
	})
	return m, err
}

// SentMails returns the newest mail that went to other hosts, newest first, without bodies.
func (h *Host) SentMails(ctx context.Context, limit int) (ms []SentMessage, err error) {
	ms = []SentMessage{}
	err = h.db.Read(ctx, func(t *tx) error {
		err := t.Each(`SELECT id, envelope, at FROM messages m WHERE origin = '' AND EXISTS (SELECT 1 FROM routes WHERE msg = m.id)
			ORDER BY n DESC LIMIT ?`, []any{limit}, func(scan func(...any) error) error {
			var m SentMessage
			var id string
			var env []byte
			if err := scan(&id, &env, hostdb.ScanMillis(&m.StoredAt)); err != nil {
				return err
			}
			m.fillSummary(id, env)
			ms = append(ms, m)
			return nil
		})
		for i := range ms {
			if err == nil {
				err = ms[i].loadProgress(t, ms[i].ID)
			}
		}
		return err
	})
	return ms, err
}

func routesOf(t *tx, id string) (routes []Route, err error) {
	routes = []Route{}
	err = t.Each(`SELECT coalesce(p.name, r.fold), r.recipients, r.state, r.at, coalesce(s.state, ''), coalesce(o.attempts, 0),
		coalesce(nullif(o.error, ''), nullif(r.error, ''), iif(r.unknown = '', '', 'the host has no mailbox for ' || r.unknown)), `+hostdb.Stopped+`
		FROM routes r LEFT JOIN peers p ON p.fold = r.fold LEFT JOIN relay_sent s ON s.msg = r.msg AND s.fold = r.fold
		LEFT JOIN outbox o ON o.msg = r.msg AND o.fold = r.fold WHERE r.msg = ? ORDER BY r.fold`, []any{id}, func(scan func(...any) error) error {
		var r Route
		var to []byte
		if err := scan(&r.Host, &to, &r.State, hostdb.ScanMillis(&r.At), &r.Relay, &r.Attempts, &r.Error, &r.Stopped); err != nil {
			return err
		}
		if r.Stopped == hostdb.Discarded {
			r.Relay = r.Stopped
		}
		routes = append(routes, r)
		return json.Unmarshal(to, &routes[len(routes)-1].To)
	})
	return routes, err
}

func (m *SentMessage) loadProgress(t *tx, id string) (err error) {
	if m.Routes, err = routesOf(t, id); err != nil {
		return err
	}
	m.Confirmations, err = hostdb.Collect(t, func(c *Confirmation) []any {
		return []any{&c.Recipient, &c.State, hostdb.ScanMillis(&c.At), &c.Note, &c.Did, &c.NewMailbox}
	},
		"SELECT recipient, state, at, note, did, state = 'delivered' AND note = ? FROM confirmations WHERE msg = ? ORDER BY recipient", newMailboxNote, id)
	return err
}

// anyHasHost reports whether any address in the JSON array recipients has the form
// name@host. Only such an address is sure to get a receipt.
func anyHasHost(recipients []byte) bool {
	var to []string
	return json.Unmarshal(recipients, &to) != nil || slices.ContainsFunc(to, hasHost)
}

// allHaveHost reports whether every address in the JSON array recipients has the form name@host.
func allHaveHost(recipients []byte) bool {
	var to []string
	return json.Unmarshal(recipients, &to) == nil && !slices.ContainsFunc(to, func(a string) bool { return !hasHost(a) })
}

func hasHost(addr string) bool {
	_, _, at := wire.SplitAddress(addr)
	return at
}
