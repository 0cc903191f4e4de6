package mcpserver

import (
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/agentmbx/agentmbx/relay/host"
)

// maxHanded is how many messages handedMail remembers.
const maxHanded = 100

// handedMail lists the messages that mbx_wait has returned, and that no later call has named. Some
// clients drop a wait without cancelling it, so the model may never have seen them.
type handedMail struct {
	mu   sync.Mutex
	list []handedMessage
}

type handedMessage struct {
	id       string
	claims   int
	reported bool // a later wait has named it
}

func (m handedMessage) isUnreported() bool { return !m.reported }

// hasUnreported is much cheaper than unfinished, which reads each message.
func (h *handedMail) hasUnreported() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.ContainsFunc(h.list, handedMessage.isUnreported)
}

func (h *handedMail) add(m host.Message) {
	h.forget(m.ID)
	h.mu.Lock()
	defer h.mu.Unlock()
	h.list = append(h.list[max(0, len(h.list)+1-maxHanded):], handedMessage{id: m.ID, claims: m.Claims})
}

func (h *handedMail) forget(id string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.list = slices.DeleteFunc(h.list, func(m handedMessage) bool { return m.id == id })
}

// unfinished returns the messages that are still leased to this client. If thread is not empty,
// they belong to it.
func (h *handedMail) unfinished(ctx context.Context, a host.Agent, thread string) (open []handedMessage, err error) {
	h.mu.Lock()
	list := slices.Clone(h.list)
	h.mu.Unlock()
	if thread, err = a.ThreadID(ctx, thread); err != nil {
		return nil, err
	}
	for _, handed := range list {
		m, err := a.Read(ctx, handed.id) // changes nothing, because the wait has marked it as read
		if err != nil && !errors.Is(err, host.ErrNoMessage) {
			return nil, err
		}
		stillLeased := !m.LeasedUntil.IsZero() && m.Claims == handed.claims
		switch {
		case !stillLeased || m.SenderRemoved:
			h.forget(handed.id)
		case thread == "" || thread == m.Thread || thread == m.ID:
			open = append(open, handed)
		}
	}
	return open, nil
}

// report returns the IDs of the oldest few of open, and marks all of them as reported.
func (h *handedMail) report(open []handedMessage) (ids []string) {
	const maxReported = 3
	h.mu.Lock()
	defer h.mu.Unlock()
	for i := range h.list {
		if slices.Contains(open, h.list[i]) {
			h.list[i].reported = true
		}
	}
	for _, m := range open[:min(len(open), maxReported)] {
		ids = append(ids, m.id)
	}
	return ids
}
