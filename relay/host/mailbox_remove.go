package host

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/agentmbx/agentmbx/relay/display"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
)

// Errors returned by RemoveMailbox.
var (
	ErrNoMailbox    = errors.New("no such mailbox")
	ErrMailboxInUse = errors.New("the mailbox was not removed")
)

// RemoveMailbox removes a mailbox and returns the number of messages that it had. If moveTo
// names another mailbox, the messages move to its end and keep their states. Otherwise they
// must all be acked, and the next Prune deletes them.
//
// It returns ErrNoMailbox if either mailbox is missing, and ErrMailboxInUse for "owner" or
// if a message that is not acked would be lost.
func (h *Host) RemoveMailbox(ctx context.Context, name, moveTo string) (messages int64, err error) {
	switch name {
	case "owner":
		return 0, fmt.Errorf("%w: owner receives this host's alerts", ErrMailboxInUse)
	case moveTo:
		return 0, fmt.Errorf("%w: move its mail to a different mailbox", ErrMailboxInUse)
	}
	err = h.db.Write(ctx, func(t *tx) error {
		for _, box := range []string{name, cmp.Or(moveTo, name)} {
			found, err := t.Exists("SELECT 1 FROM mailboxes WHERE name = ?", box)
			if err != nil {
				return err
			}
			if !found {
				return fmt.Errorf("%s: %w", display.Line(box), ErrNoMailbox)
			}
		}
		var open int64
		_, err := t.Get("SELECT count(*), coalesce(sum(state <> 'acked'), 0) FROM deliveries WHERE mailbox = ?", []any{name}, &messages, &open)
		switch {
		case err != nil:
			return err
		case moveTo != "":
			err = moveDeliveries(t, name, moveTo, messages)
		case open > 0:
			return fmt.Errorf("%w: %s has %s that nobody has acked", ErrMailboxInUse, name, display.Plural(open, "message"))
		}
		if err != nil {
			return err
		}
		if err := t.ExecAll([]string{"DELETE FROM deliveries WHERE mailbox = ?", "DELETE FROM mailboxes WHERE name = ?"}, name); err != nil {
			return err
		}
		return hostdb.MarkMailboxUsed(t, name)
	})
	return messages, err
}

// moveDeliveries moves a mailbox's count messages to the end of another, so that a reader with
// a cursor there sees them. It takes their positions from the sequence that numbers new mail.
// A message that both mailboxes have is not moved.
func moveDeliveries(t *tx, from, to string, count int64) error {
	t.Delivered = true
	err := t.Exec(`UPDATE OR IGNORE deliveries SET mailbox = ?2, n = moved.position + (SELECT seq FROM sqlite_sequence WHERE name = 'messages')
		FROM (SELECT msg, row_number() OVER (ORDER BY n) AS position FROM deliveries WHERE mailbox = ?1) AS moved
		WHERE deliveries.msg = moved.msg AND mailbox = ?1`, from, to)
	if err != nil {
		return err
	}
	return t.Exec("UPDATE sqlite_sequence SET seq = seq + ? WHERE name = 'messages'", count)
}
