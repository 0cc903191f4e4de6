package hostdb

import (
	"encoding/json"
	"errors"
	"time"
)

// A Query is a request to a peer that has had no response, or the response to a peer's request.
type Query struct {
	ID         string          `json:"id"` // chosen by the host that asks
	HostID     string          `json:"host"`
	PairedAt   int64           `json:"paired_at"` // of the peer, so that a machine that takes its name gets nothing
	IsResponse bool            `json:"is_response,omitzero"`
	Body       json.RawMessage `json:"body"`
	From       int64           `json:"from"` // it is dropped outside these times
	Until      int64           `json:"until"`

	Sent     bool            `json:"sent,omitzero"` // a response is deleted instead
	Failures int             `json:"failures,omitzero"`
	NextAt   int64           `json:"next_at,omitzero"`
	Problem  string          `json:"problem,omitempty"` // why it is not sent yet
	Response json.RawMessage `json:"response,omitempty"`

	SentAt int64 `json:"sent_at,omitzero"` // when a request was first sent; a resend after an outage keeps it

	// Unattended is set once no command waits for the response. The request is kept in case the relay loses it.
	Unattended bool `json:"unattended,omitzero"`
}

// NewQuery returns a query for a peer that lasts for life.
func NewQuery(t *Tx, p *Peer, id string, life time.Duration) Query {
	const clockCorrection = 5 * time.Minute
	return Query{ID: id, HostID: p.HostID, PairedAt: p.PairedAt, From: t.Now - clockCorrection.Milliseconds(), Until: t.Now + life.Milliseconds()}
}

func (q Query) name() string {
	if q.Unattended && q.Sent { // these last long, so the daemon's regular check must not read them
		return keptQueryFact + q.HostID + " " + q.ID
	}
	if q.IsResponse {
		return queryFact + q.HostID + " response " + q.ID
	}
	return queryFact + q.HostID + " request " + q.ID
}

// Save stores q.
func (q Query) Save(t *Tx) error { return t.saveJSON(q.name(), q) }

// Delete deletes q.
func (q Query) Delete(t *Tx) error { return deleteFact(t, q.name()) }

// Reload returns the stored query with the ID, host and direction of q, or nil if there is none.
func (q Query) Reload(t *Tx) (*Query, error) { return loadQuery(t, q.name()) }

func loadQuery(t *Tx, name string) (*Query, error) {
	q, err := t.loadJSON(name, func(q Query) bool { return q.name() == name })
	if errors.Is(err, errMalformedFact) {
		return nil, nil
	}
	if err != nil || q.ID == "" {
		return nil, err
	}
	return &q, nil
}

// Peer returns the peer that q is for, or nil if that pairing has ended.
func (q Query) Peer(t *Tx) (*Peer, error) {
	p, err := FindPeer(t, q.HostID)
	if err != nil || p == nil || p.PairedAt != q.PairedAt {
		return nil, err
	}
	return p, nil
}

// Keep replaces a request that has been sent with an unattended one, which lasts until the time until.
func (q Query) Keep(t *Tx, until int64) error {
	if err := q.Delete(t); err != nil {
		return err
	}
	q.Unattended, q.Sent, q.Until = true, true, until
	return q.Save(t)
}

// Queries returns the queries that have not expired, apart from those that Keep has stored, and
// reports whether any have expired.
func Queries(t *Tx) (current []Query, anyExpired bool, err error) {
	current, expired, err := splitQueries(t, queryFact)
	return current, len(expired) > 0, err
}

// ResendQueries makes each request that has had no response due again.
func ResendQueries(t *Tx) error { return resendQueries(t, 0) }

// resendQueries is ResendQueries for the requests that were first sent at or after the time from.
func resendQueries(t *Tx, from int64) error {
	awaited, _, errAwaited := splitQueries(t, queryFact)
	kept, _, errKept := splitQueries(t, keptQueryFact)
	err := errors.Join(errAwaited, errKept)
	for _, q := range append(awaited, kept...) {
		if q.Sent && q.Response == nil && q.SentAt >= from {
			due := q
			due.Sent, due.Failures, due.NextAt = false, 0, 0
			err = errors.Join(err, q.Delete(t), due.Save(t))
		}
	}
	return err
}

// DeleteExpiredQueries deletes the expired rows that Queries reports, and those that Keep has stored.
func DeleteExpiredQueries(t *Tx) error {
	_, expired, errCurrent := splitQueries(t, queryFact)
	_, expiredKept, errKept := splitQueries(t, keptQueryFact)
	err := errors.Join(errCurrent, errKept)
	for _, name := range append(expired, expiredKept...) {
		err = errors.Join(err, deleteFact(t, name))
	}
	return err
}

func splitQueries(t *Tx, prefix string) (current []Query, expired []string, err error) {
	suffixes, err := factSuffixes(t, prefix)
	if err != nil {
		return nil, nil, err
	}
	for _, suffix := range suffixes {
		switch q, err := loadQuery(t, prefix+suffix); {
		case err != nil:
			return nil, nil, err
		case q == nil, t.Now < q.From, t.Now >= q.Until:
			expired = append(expired, prefix+suffix)
		default:
			current = append(current, *q)
		}
	}
	return current, expired, nil
}

// CountResponses counts the responses that wait to be sent to a host, and their stored bytes.
func CountResponses(t *Tx, hostID string) (count, size int, err error) {
	prefix := Query{HostID: hostID, IsResponse: true}.name()
	_, err = t.Get("SELECT count(*), coalesce(sum(octet_length(value)), 0) FROM facts WHERE name > ?1 AND name < ?1 || '~'", []any{prefix}, &count, &size)
	return count, size, err
}

// IsListingOff reports whether this host declines to list its mailboxes.
func IsListingOff(t *Tx) (bool, error) { return hasFact(t, listingOffFact) }

// SetListingOff sets the result of IsListingOff.
func SetListingOff(t *Tx, off bool) error {
	if off {
		return SetFact(t, listingOffFact, "")
	}
	return deleteFact(t, listingOffFact)
}

// ListedMailboxes returns the first limit mailboxes of local users, without their counts, and the number of all.
func ListedMailboxes(t *Tx, limit int) (first []Mailbox, all int, err error) {
	if all, err = t.Value[int]("SELECT count(*) FROM mailboxes WHERE made"); err != nil {
		return nil, 0, err
	}
	first, err = t.Collect(func(m *Mailbox) []any { return []any{&m.Name, &m.Roles} }, "SELECT name, roles FROM mailboxes WHERE made ORDER BY name LIMIT ?", limit)
	return first, all, err
}
