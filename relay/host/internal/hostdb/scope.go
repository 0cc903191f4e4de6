package hostdb

import "math"

// Scope selects messages by the mailbox that received or sent them. The zero value selects none.
type Scope struct {
	Mailbox, Host string
	AnyMailbox    bool // instead of Mailbox
	Side          Side
}

// Side selects received mail, sent mail or both.
type Side int

// The sides.
const (
	Received Side = iota
	Sent
	BothSides
)

// condition matches the rows of messages m that are in the scope, given the parameters from args.
func (s Scope) condition() string {
	received := "EXISTS (SELECT 1 FROM deliveries WHERE msg = m.id AND mailbox = ?1)"
	// The host's own alerts do not belong to a mailbox that happens to have their sender's name.
	sent := "(m.origin = '' AND +m.sender = ?2 AND (?1 <> 'agentmbx' OR m.kind <> 'alert'))"
	if s.AnyMailbox {
		received, sent = "EXISTS (SELECT 1 FROM deliveries WHERE msg = m.id)", "+m.origin = ''"
	}
	switch s.Side {
	case Received:
		return received
	case Sent:
		return sent
	}
	return "(" + received + " OR " + sent + ")"
}

// args returns the two parameters of condition, followed by more.
func (s Scope) args(more ...any) []any {
	return append([]any{s.Mailbox, s.Mailbox + "@" + s.Host}, more...)
}

// IDsWithPrefix returns the first limit IDs that start with prefix, in order.
func (s Scope) IDsWithPrefix(t *Tx, prefix string, limit int) ([]string, error) {
	return t.Column[string]("SELECT id FROM messages m WHERE id >= ?3 AND id < ?3 || '~' AND "+s.condition()+" ORDER BY id LIMIT ?4", s.args(prefix, limit)...)
}

// NewestSent returns the IDs of up to limit sent messages, newest first. If before is not empty,
// they are older than that message. With AnyMailbox, it leaves out mail that stayed on this host.
func (s Scope) NewestSent(t *Tx, before string, limit int) ([]string, error) {
	s.Side = Sent
	where := "sender = ?2 AND " + s.condition()
	if s.AnyMailbox {
		where = "origin = '' AND EXISTS (SELECT 1 FROM routes WHERE msg = m.id)"
	}
	return t.Column[string]("SELECT id FROM messages m WHERE "+where+" AND n < coalesce((SELECT n FROM messages WHERE id = ?3), ?4) ORDER BY n DESC LIMIT ?5",
		s.args(before, int64(math.MaxInt64), limit)...)
}
