package host

import (
	"context"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
)

// Follow calls show for each message that [Agent.Inbox] would list, and then for each one that
// arrives, until ctx ends or the wait does. It ignores q.Limit and q.Lease, and changes no message.
func (a Agent) Follow(ctx context.Context, q InboxQuery, show func(Message) error) (err error) {
	if q.After, err = a.expandID(ctx, hostdb.Received, q.After); err != nil {
		return err
	}
	c := &mailCursor{mailbox: a.Mailbox(), filter: q.filter()}
	err = a.host.db.Read(ctx, func(t *hostdb.Tx) (err error) {
		c.position, err = positionAfter(t, a.Mailbox(), q.After)
		return err
	})
	if err != nil {
		return err
	}
	return a.repeatUntilMail(ctx, q.Wait, prepareListing, func() (bool, error) {
		if err := a.host.catchUpOnRemovals(ctx); err != nil {
			return false, err
		}
		for {
			list, err := a.host.db.ReadValue(ctx, c.nextPage)
			for _, m := range list {
				if err == nil {
					err = show(m)
				}
			}
			if err != nil || len(list) < followPage {
				return false, err
			}
		}
	})
}

const followPage = 100

// mailCursor is a position in a mailbox. Unlike a message's ID, it stays valid when mail is pruned.
type mailCursor struct {
	mailbox  string
	position int64
	filter   hostdb.MailFilter
}

func (c *mailCursor) nextPage(t *hostdb.Tx) ([]Message, error) {
	list, err := loadSummaries(t, c.mailbox, c.position, c.filter, followPage)
	if err != nil {
		return nil, err
	}
	if len(list) == followPage {
		c.position, err = positionAfter(t, c.mailbox, list[followPage-1].ID)
		return list, err
	}
	if c.filter == hostdb.OpenMail { // a worker may ack a new message before the next check
		c.filter = hostdb.NotWithheld
	}
	last, err := hostdb.LastPosition(t, c.mailbox)
	c.position = max(c.position, last)
	return list, err
}
