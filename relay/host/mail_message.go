package host

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Message is a sent message, or a received one with its delivery state in one mailbox.
type Message struct {
	ID         string      `json:"id"`
	From       string      `json:"from"`
	To         []string    `json:"to"`
	Thread     string      `json:"thread,omitempty"`
	ReplyTo    string      `json:"reply_to,omitempty"`
	Kind       string      `json:"kind"`
	Subject    string      `json:"subject"`
	Body       string      `json:"body,omitempty"`
	NeedsReply bool        `json:"needs_reply"`
	Refs       []string    `json:"refs,omitempty"`
	SentAt     string      `json:"sent_at"`
	StoredAt   time.Time   `json:"stored_at"`
	Mailbox    string      `json:"mailbox,omitempty"`
	State      string      `json:"state,omitempty"` // the delivery state, such as StateRead
	Note       string      `json:"note,omitempty"`
	Did        string      `json:"did,omitempty"`
	Tags       []string    `json:"tags,omitempty"`
	Meta       MessageMeta `json:"meta,omitzero"`

	// Failed means that its sender reports a task that failed.
	Failed bool `json:"failed,omitempty"`

	LeasedUntil time.Time `json:"leased_until,omitzero"` // zero unless it is kept from the workers now
	RetryAt     time.Time `json:"retry_at,omitzero"`     // equal to LeasedUntil while it only waits for a retry
	Claims      int       `json:"claims,omitempty"`      // how often workers have taken it, until it is acked
	Failures    int       `json:"failures,omitempty"`    // how often a worker has failed and postponed it, until it is acked

	// SenderRemoved means that its host was removed while it was open, or is paused, so it is withheld from workers.
	SenderRemoved bool `json:"sender_removed,omitempty"`
	SenderPaused  bool `json:"sender_paused,omitempty"` // [Host.Resume] would end that
}

// IsTask reports whether a worker replies to m. Replies and notices get no reply unless they ask for one,
// or two workers would reply to each other for ever.
func (m Message) IsTask() bool {
	switch m.Kind {
	case "reply", "status", "alert":
		return m.NeedsReply
	case "message":
		return m.NeedsReply || m.ReplyTo == ""
	}
	return true
}

// failedTag stores Message.Failed in a form that older hosts accept and show. The prefix keeps a
// user's own tag "failed" from changing an exit code.
const failedTag = "agentmbx:failed"

// MessageMeta holds the fields that only AgentMBX 0.5.x senders set. They are the sender's own claims.
type MessageMeta struct {
	Mentions           []string `json:"mentions,omitempty"`
	Directives         []string `json:"directives,omitempty"`
	TaskRefs           []string `json:"task_refs,omitempty"`
	Hop                *int     `json:"hop,omitempty"`
	Origin             string   `json:"origin,omitempty"`
	Project            string   `json:"project,omitempty"`
	ProjectKey         string   `json:"project_key,omitempty"`
	SenderVerification string   `json:"sender_verification,omitempty"`
}

func newMessageMeta(m wire.Meta) MessageMeta {
	if m.Origin != "" && m.Origin != "agent" { // a reader that distrusts "external" must distrust an unknown origin too
		m.Origin = "external"
	}
	return MessageMeta{
		Mentions: nilIfEmpty(m.Mentions), Directives: nilIfEmpty(m.Directives), TaskRefs: nilIfEmpty(m.TaskRefs),
		Hop: m.Hop, Origin: m.Origin, Project: m.Project, ProjectKey: m.ProjectKey, SenderVerification: m.SenderVerification,
	}
}

func nilIfEmpty(list []string) []string {
	if len(list) == 0 {
		return nil
	}
	return list
}

// Page is part of a list. If More is set, the list continues after the last message's ID.
type Page[M Message | SentMessage] struct {
	Messages []M  `json:"messages"`
	More     bool `json:"more"`
}

// newPage cuts the result of a query for limit+1 messages to limit.
func newPage[M Message | SentMessage](list []M, limit int) Page[M] {
	return Page[M]{Messages: list[:min(len(list), limit)], More: len(list) > limit}
}

func (m *Message) fillFromEnvelope(env []byte) error {
	e, err := storedEnvelope(env)
	if err == nil {
		m.fill(e)
	}
	return err
}

func (m *Message) fill(e wire.Envelope) {
	m.ID, m.From, m.To, m.Thread, m.Kind, m.Subject, m.Body = e.ID, e.From, e.To, e.Thread, e.Kind, e.Subject, e.Body
	m.NeedsReply, m.Refs, m.SentAt = e.NeedsReply, e.Refs, e.TS
	m.Tags, m.Meta = nilIfEmpty(e.Meta.Tags), newMessageMeta(e.Meta)
	m.Failed = slices.Contains(m.Tags, failedTag)
	if e.ReplyTo != nil {
		m.ReplyTo = *e.ReplyTo
	}
}

// fillListed is like fillFromEnvelope, but reports an unreadable envelope in the subject, so
// that the rest of a list can still be shown.
func (m *Message) fillListed(id string, env []byte) {
	m.fillListedWith(storedEnvelope, id, env)
}

func (m *Message) fillListedWith(decode func([]byte) (wire.Envelope, error), id string, env []byte) {
	if e, unreadable := decode(env); unreadable == nil {
		m.fill(e)
	} else {
		m.Subject, m.To = "("+errUnreadable.Error()+")", []string{}
	}
	m.ID = id
}

// checkReadable returns an error if fillListed could not read the envelope.
func (m *Message) checkReadable() error {
	if m.From == "" {
		return fmt.Errorf("%s: %w: ack it to skip it", m.ID, errUnreadable)
	}
	return nil
}

// fillSummary is like fillListed, but leaves out the body.
func (m *Message) fillSummary(id string, env []byte) {
	m.fillListedWith(wire.DecodeWithoutBodies, id, env)
}

// storedEnvelope decodes an envelope that this host validated and stored earlier. It does
// not validate it again, because a stored envelope may hold both the sealed and the
// decrypted body, which is invalid in transit.
func storedEnvelope(env []byte) (e wire.Envelope, err error) {
	if err = wire.Decode(env, &e); err != nil {
		err = fmt.Errorf("stored message: %w", err)
	}
	return e, err
}

// wireID returns the ID in a message's envelope, given its local ID. See hostdb.LocalMessageID.
func wireID(id string) string {
	id, _, _ = strings.Cut(id, "@")
	return id
}

// messageIn returns the fields of a Message that do not come from its envelope.
func messageIn(t *hostdb.Tx, d hostdb.Delivery) (m Message, err error) {
	m = Message{ID: d.Msg, Mailbox: d.Mailbox, StoredAt: d.StoredAt, State: d.State, Note: d.Note, Did: d.Did}
	if m.SenderRemoved, m.SenderPaused, err = hostdb.IsWithheld(t, d.Msg); err != nil {
		return m, err
	}
	if d.State == StateAcked { // an older program does not delete the lease
		return m, nil
	}
	lease, err := hostdb.LeaseOn(d.Msg, d.Mailbox).Load(t)
	m.Claims, m.Failures = lease.Claims, lease.Failures
	if lease.Holds(t.Now) {
		m.LeasedUntil = time.UnixMilli(lease.Until).UTC()
	}
	if lease.IsDelay {
		m.RetryAt = m.LeasedUntil
	}
	return m, err
}
