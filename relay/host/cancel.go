package host

import (
	"context"
	"encoding/json"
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

// waitingMail returns the waiting routes that match where. A v2 push always stores its bytes
// first. An attempt over the LAN or v1 leaves no record while it runs, so one is assumed
// wherever it is possible.
func waitingMail(t *tx, where string, args ...any) (list []Waiting, err error) {
	err = t.Each(`SELECT r.msg, r.fold, p.name, r.recipients, m.subject, CASE
			WHEN s.msg IS NOT NULL THEN 'relay-accepted'
			WHEN w.msg IS NOT NULL OR p.addr <> '' AND p.enc_key IS NOT NULL OR EXISTS (SELECT 1 FROM relays WHERE key IS NULL AND enrolled <> '') THEN 'attempted'
			ELSE 'unsent' END
		FROM routes r JOIN peers p USING (fold) LEFT JOIN relay_sent s USING (msg, fold) LEFT JOIN wires w USING (msg, fold) JOIN messages m ON m.id = r.msg
		WHERE r.state IN ('queued', 'relay-accepted') AND r.resend_at IS NULL AND `+where+" ORDER BY m.n, r.fold", args, func(scan func(...any) error) error {
		var w Waiting
		var to []byte
		if err := scan(&w.ID, &w.hostID, &w.Host, &to, &w.Subject, &w.Stage); err != nil {
			return err
		}
		list = append(list, w)
		return json.Unmarshal(to, &list[len(list)-1].To)
	})
	return list, err
}

// WaitingMail returns the mail that [Host.Cancel] can stop, oldest first.
func (h *Host) WaitingMail(ctx context.Context) ([]Waiting, error) {
	return hostdb.ReadValue(ctx, h.db, func(t *tx) ([]Waiting, error) { return waitingMail(t, "true") })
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
		current, err := waitingMail(t, "r.msg = ? AND r.fold = ?", planned.ID, planned.hostID)
		if err != nil {
			return nil, err
		}
		done = append(done, current...)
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
