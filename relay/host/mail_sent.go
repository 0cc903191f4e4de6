package host

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// SentMessage is a message that this host sent, with its delivery progress.
type SentMessage struct {
	Message
	Routes        []Route        `json:"routes"`
	Confirmations []Confirmation `json:"confirmations"`
	Local         []Confirmation `json:"local,omitempty"` // its state in the mailboxes of this host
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

	// ResentAs is the ID of the newest message that [Host.Resend] has sent to the host in place of this expired one.
	ResentAs string `json:"resent_as,omitempty"`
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
	err = h.db.Read(ctx, func(t *hostdb.Tx) error {
		env, at, found, err := hostdb.OwnMessage(t, id)
		if err != nil {
			return err
		}
		if !found {
			return fmt.Errorf("%s: %w was sent from here", display.Line(id), ErrNoMessage)
		}
		if err := m.fillFromEnvelope(env); err != nil {
			return err
		}
		m.ID, m.StoredAt = id, at
		return h.loadProgress(t, &m)
	})
	return m, err
}

// SentMails returns the newest mail that went to other hosts, newest first, without bodies.
func (h *Host) SentMails(ctx context.Context, limit int) (ms []SentMessage, err error) {
	return h.db.ReadValue(ctx, func(t *hostdb.Tx) ([]SentMessage, error) { return h.View().newestSent(t, "", limit) })
}

func (v View) newestSent(t *hostdb.Tx, before string, limit int) ([]SentMessage, error) {
	ids, err := v.scope.NewestSent(t, before, limit)
	if err != nil {
		return nil, err
	}
	list := make([]SentMessage, len(ids))
	for i, id := range ids {
		env, at, _, err := hostdb.OwnMessage(t, id)
		if err != nil {
			return nil, err
		}
		list[i].StoredAt = at
		list[i].fillSummary(id, env)
		if err := v.host.loadProgress(t, &list[i]); err != nil {
			return nil, err
		}
	}
	return list, nil
}

// loadProgress loads the state of the message m.ID at each of its destinations.
func (h *Host) loadProgress(t *hostdb.Tx, m *SentMessage) error {
	boxes, states, err := hostdb.DeliveryStates(t, m.ID)
	if err != nil {
		return err
	}
	for i, r := range states {
		isNew, err := hostdb.IsNewMailbox(t, boxes[i])
		if err != nil {
			return err
		}
		m.Local = append(m.Local, Confirmation{Recipient: boxes[i] + "@" + h.Name(), State: r.State, At: r.At, Note: r.Note, Did: r.Did, NewMailbox: isNew})
	}
	routes, err := hostdb.RoutesOf(t, m.ID)
	if err != nil {
		return err
	}
	m.Routes = make([]Route, len(routes))
	for i, r := range routes {
		m.Routes[i] = Route(r)
		if r.State != "queued" {
			continue
		}
		if m.Routes[i].Error, err = explainQueued(t, m.Routes[i]); err != nil {
			return err
		}
	}
	if err := h.explainExpired(t, m); err != nil {
		return err
	}
	receipts, err := hostdb.Confirmations(t, m.ID)
	m.Confirmations = make([]Confirmation, len(receipts))
	for i, r := range receipts {
		m.Confirmations[i] = Confirmation{
			Recipient: r.Recipient, State: r.State, At: r.At, Note: r.Note, Did: r.Did,
			NewMailbox: r.State == StateDelivered && r.Note == newMailboxNote,
		}
	}
	return err
}

// explainQueued returns the error of a queued route. It adds the cause if the stored error is only
// a symptom, such as a missing encryption key.
func explainQueued(t *hostdb.Tx, r Route) (string, error) {
	p, err := hostdb.PeerOrGone(t, wire.FoldName(r.Host))
	if err != nil {
		return "", err
	}
	switch {
	case p.Paused:
		return reasonPaused, nil
	case r.Error == "":
		return "", nil
	case p.Revoked:
		return "the relay has revoked the host; " + r.Error, nil
	}
	pairings, err := hostdb.LoadPairings(t)
	if err != nil || !pairings.IsPending(p) {
		return r.Error, err
	}
	return "the host's daemon has not confirmed the pairing yet; " + r.Error, nil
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

// Waiting is a message that one host has not confirmed.
type Waiting struct {
	ID      string   `json:"id"`
	Host    string   `json:"host"`
	To      []string `json:"to"`
	Subject string   `json:"subject"`
	Stage   Stage    `json:"stage"`

	Expired bool   `json:"expired,omitempty"` // it is from [View.ExpiredMail]
	NewID   string `json:"new_id,omitempty"`  // of the message with which [Host.Resend] has replaced it

	hostID string
}

// Stage says how far a waiting message has got: unsent, attempted or relay-accepted.
type Stage string

// Effect describes what remains of a message that is cancelled at this stage.
func (s Stage) Effect() string {
	switch s {
	case "unsent":
		return "before it was sent"
	case "attempted":
		return "after an attempt that may have succeeded, so it may still be delivered"
	}
	return "after the relay accepted it, so it may still be delivered"
}

func (s Stage) stateIfCancelled() string {
	if s == "unsent" {
		return "undelivered"
	}
	return "unconfirmed"
}

func waitingMail(routes []hostdb.WaitingRoute) (list []Waiting) {
	for _, r := range routes {
		list = append(list, Waiting{ID: r.ID, Host: r.Host, To: r.To, Subject: r.Subject, Stage: Stage(r.Stage), hostID: r.HostID})
	}
	return list
}

// WaitingMail returns the mail that [Host.Cancel] can stop, oldest first.
func (h *Host) WaitingMail(ctx context.Context) ([]Waiting, error) {
	return h.View().WaitingMail(ctx)
}

// CancelWithoutStops is like [Host.Cancel], but the copies that have left this host stay open.
func (h *Host) CancelWithoutStops(ctx context.Context, mail []Waiting, progress func(done int)) ([]Waiting, error) {
	return h.changeMail(ctx, mail, progress, cancelBatch)
}

// Resend queues mail that [View.FailedMail] returned, to be sealed for the key that its peer has
// now. For mail that [View.ExpiredMail] returned, it queues a new message in the same thread, at most
// once for each host. Its results are like those of [Host.Cancel].
func (h *Host) Resend(ctx context.Context, mail []Waiting, progress func(done int)) (queued []Waiting, err error) {
	defer h.requestTick()
	return h.changeMail(ctx, mail, progress, h.resendBatch)
}

func (h *Host) changeMail(ctx context.Context, mail []Waiting, progress func(int), change func(*hostdb.Tx, []Waiting) ([]Waiting, error)) (changed []Waiting, err error) {
	for batch := range slices.Chunk(mail, hostdb.MaxDue) { // lets a daemon write in between
		done, err := h.db.WriteValue(ctx, func(t *hostdb.Tx) ([]Waiting, error) { return change(t, batch) })
		if err != nil {
			return changed, err
		}
		changed = append(changed, done...)
		progress(len(changed))
	}
	return changed, nil
}

func (h *Host) resendBatch(t *hostdb.Tx, batch []Waiting) (done []Waiting, err error) {
	var expired []Waiting
	for _, planned := range batch {
		if planned.Expired {
			expired = append(expired, planned)
			continue
		}
		queued, err := hostdb.QueueAgain(t, planned.ID, planned.hostID)
		if err != nil {
			return nil, err
		}
		done = append(done, waitingMail(queued)...)
	}
	for _, copies := range byMessage(expired) {
		replaced, err := h.replaceExpired(t, copies)
		if err != nil {
			return nil, err
		}
		done = append(done, replaced...)
	}
	return done, hostdb.Audit(t, "mail.resent", display.Plural(len(done), "message"))
}

func cancelBatch(t *hostdb.Tx, batch []Waiting) (done []Waiting, err error) {
	for _, planned := range batch {
		current, err := hostdb.FindWaiting(t, planned.ID, planned.hostID)
		if err != nil {
			return nil, err
		}
		done = append(done, waitingMail(current)...)
	}
	for _, w := range done {
		if err := hostdb.StopRoute(t, w.ID, w.hostID, w.Stage.stateIfCancelled(), hostdb.Cancelled, w.Stage.Effect()); err != nil {
			return nil, err
		}
	}
	return done, hostdb.Audit(t, "mail.cancelled", display.Plural(len(done), "message"))
}
