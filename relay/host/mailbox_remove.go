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
			found, err := hostdb.MailboxExists(t, box)
			if err != nil {
				return err
			}
			if !found {
				return fmt.Errorf("%s: %w", display.Line(box), ErrNoMailbox)
			}
		}
		var open int64
		var err error
		messages, open, err = hostdb.CountDeliveries(t, name)
		switch {
		case err != nil:
			return err
		case moveTo != "":
			err = hostdb.MoveDeliveries(t, name, moveTo, messages)
		case open > 0:
			return fmt.Errorf("%w: %s has %s that nobody has acked", ErrMailboxInUse, name, display.Plural(open, "message"))
		}
		if err != nil {
			return err
		}
		if err := hostdb.DeleteMailbox(t, name); err != nil {
			return err
		}
		return hostdb.MarkMailboxUsed(t, name)
	})
	return messages, err
}
