package host

import (
	"context"
	"slices"

	"github.com/agentmbx/agentmbx/relay/display"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
)

// Waiting is a message that this host is still trying to deliver to one host.
type Waiting struct {
	ID      string   `json:"id"`
	Host    string   `json:"host"`
	To      []string `json:"to"`
	Subject string   `json:"subject"`
	Stage   Stage    `json:"stage"`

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

func waitingMail(routes []hostdb.WaitingRoute) (list []Waiting) {
	for _, r := range routes {
		list = append(list, Waiting{ID: r.ID, Host: r.Host, To: r.To, Subject: r.Subject, Stage: Stage(r.Stage), hostID: r.HostID})
	}
	return list
}

// WaitingMail returns the mail that [Host.Cancel] can stop, oldest first.
func (h *Host) WaitingMail(ctx context.Context) ([]Waiting, error) {
	routes, err := hostdb.ReadValue(ctx, h.db, hostdb.AllWaiting)
	return waitingMail(routes), err
}

// Cancel stops all attempts to send mail that [Host.WaitingMail] returned. It cannot recall a
// copy that has left this host. It returns the mail that was still waiting, with its stage at
// that moment, even after an error. progress receives the running count.
func (h *Host) Cancel(ctx context.Context, mail []Waiting, progress func(done int)) (cancelled []Waiting, err error) {
	for batch := range slices.Chunk(mail, hostdb.MaxDue) { // lets a daemon write in between
		done, err := hostdb.WriteValue(ctx, h.db, func(t *tx) ([]Waiting, error) { return cancelBatch(t, batch) })
		if err != nil {
			return cancelled, err
		}
		cancelled = append(cancelled, done...)
		progress(len(cancelled))
	}
	return cancelled, nil
}

func cancelBatch(t *tx, batch []Waiting) (done []Waiting, err error) {
	for _, planned := range batch {
		current, err := hostdb.FindWaiting(t, planned.ID, planned.hostID)
		if err != nil {
			return nil, err
		}
		done = append(done, waitingMail(current)...)
	}
	for _, w := range done {
		state := "unconfirmed"
		if w.Stage == "unsent" {
			state = "undelivered"
		}
		if err := hostdb.StopRoute(t, w.ID, w.hostID, state, hostdb.Cancelled, w.Stage.Effect()); err != nil {
			return nil, err
		}
	}
	return done, hostdb.Audit(t, "mail.cancelled", display.Plural(len(done), "message"))
}
