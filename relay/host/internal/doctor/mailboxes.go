package doctor

import "github.com/agentmbx/agentmbx/relay/host/internal/hostdb"

// checkMailboxes warns about mailboxes that may exist only because a sender mistyped a name.
func (c *checker) checkMailboxes(t *hostdb.Tx) error {
	names, err := hostdb.NewMailboxes(t)
	if len(names) > 0 {
		c.warn("mailboxes", "arriving mail created mailboxes that nobody has used: "+JoinNames(names),
			"read the mail: agentmbx inbox NAME; if the name is a mistake, run: agentmbx mailbox remove NAME --move-to owner")
	}
	return err
}
