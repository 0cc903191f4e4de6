package host

import (
	"context"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
)

// replyLease is how long a reply is kept for a waiting sender that no longer renews the lease.
const replyLease = time.Minute

// leaseReplies keeps the replies to a sent message for client, or for WaitForReply if client is empty.
func (a Agent) leaseReplies(t *hostdb.Tx, id, client string) error {
	lease := a.host.newLease(replyLease, 0, 0)
	lease.Client = client
	return a.eachReplyLease(t, id, func(f hostdb.MailFact[hostdb.Lease], t *hostdb.Tx) error { return f.Save(t, lease) })
}

// eachReplyLease changes the leases on the replies to a sent message and to its replacements.
func (a Agent) eachReplyLease(t *hostdb.Tx, id string, change func(hostdb.MailFact[hostdb.Lease], *hostdb.Tx) error) error {
	ids, err := hostdb.WithReplacements(t, id)
	for _, id := range ids {
		if err == nil {
			err = change(hostdb.LeaseOnReplies(id, a.Mailbox()), t)
		}
	}
	return err
}

// ReserveReplies keeps the replies to messages that the agent sent from the mailbox's other workers, for
// a minute from now. [Agent.Next] still returns them to this client, and to any caller that names their
// thread. It skips a message that is unknown, or whose replies are reserved for another.
func (a Agent) ReserveReplies(ctx context.Context, client string, ids ...string) error {
	return a.changeReservations(ctx, client, ids, func(t *hostdb.Tx, id string) error { return a.leaseReplies(t, id, client) })
}

// ReleaseReplies undoes [Agent.ReserveReplies].
func (a Agent) ReleaseReplies(ctx context.Context, client string, ids ...string) error {
	return a.changeReservations(ctx, client, ids, func(t *hostdb.Tx, id string) error {
		t.Delivered = true
		return a.eachReplyLease(t, id, hostdb.MailFact[hostdb.Lease].Delete)
	})
}

func (a Agent) changeReservations(ctx context.Context, client string, ids []string, change func(t *hostdb.Tx, id string) error) error {
	return a.host.db.Write(ctx, func(t *hostdb.Tx) error {
		for _, given := range ids {
			id, err := a.findID(t, hostdb.Sent, given)
			if isUnknownID(err) {
				continue
			}
			if err != nil {
				return err
			}
			lease, err := hostdb.LeaseOnReplies(id, a.Mailbox()).Load(t)
			isAnothers := lease.Holds(t.Now) && lease.Client != client
			if err == nil && !isAnothers {
				err = change(t, id)
			}
			if err != nil {
				return err
			}
		}
		return nil
	})
}
