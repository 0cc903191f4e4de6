package mcp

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
	id     string
	claims int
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

// unfinished returns the IDs of the messages that are still leased to this client, oldest first.
// If thread is not empty, they belong to it.
func (h *handedMail) unfinished(ctx context.Context, a host.Agent, thread string) (ids []string, err error) {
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
			ids = append(ids, handed.id)
		}
	}
	return ids, nil
}
