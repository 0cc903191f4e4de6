package host

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// ErrAmbiguousID is returned for a prefix that the IDs of several messages have.
var ErrAmbiguousID = errors.New("the start of more than one ID")

// A View reads the mail that one mailbox has received or sent, or that of all mailboxes. Its
// methods change no message, and accept a prefix of an ID that is unique within the view.
type View struct {
	host  *Host
	scope hostdb.Scope
}

// View returns the view of all mailboxes.
func (h *Host) View() View { return View{h, hostdb.Scope{AnyMailbox: true, Side: hostdb.BothSides}} }

// ReceivedID returns the full ID of a received message. The error matches ErrNoMessage or
// ErrAmbiguousID unless exactly one message has the prefix.
func (v View) ReceivedID(ctx context.Context, prefix string) (string, error) {
	return v.host.db.ReadValue(ctx, func(t *hostdb.Tx) (string, error) { return v.findID(t, hostdb.Received, prefix) })
}

// SentID is like ReceivedID for a sent message.
func (v View) SentID(ctx context.Context, prefix string) (string, error) {
	return v.host.db.ReadValue(ctx, func(t *hostdb.Tx) (string, error) { return v.findID(t, hostdb.Sent, prefix) })
}

func (v View) findID(t *hostdb.Tx, side hostdb.Side, given string) (string, error) {
	if given == "" {
		return "", fmt.Errorf("the ID is empty: %w", ErrNoMessage)
	}
	v.scope.Side = side
	head := wireID(given)
	prefix := strings.ToUpper(head) + given[len(head):]
	ids, err := v.scope.IDsWithPrefix(t, prefix, 2)
	switch {
	case err != nil:
		return "", err
	case slices.Contains(ids, prefix):
		return prefix, nil
	case len(ids) == 0 || wire.ValidID(wireID(prefix)): // a full ID never selects another host's id@origin
		return "", v.notFound(given)
	case len(ids) > 1:
		return "", fmt.Errorf("%s is %w, such as %s and %s: use more of it", prefix, ErrAmbiguousID, ids[0], ids[1])
	}
	return ids[0], nil
}

func (v View) notFound(id string) error {
	id = display.Label(id, 100, '?')
	switch {
	case v.scope.Side == hostdb.Sent:
		return fmt.Errorf("%s: %w was sent from %s", id, ErrNoMessage, cmp.Or(v.scope.Mailbox, "here"))
	case v.scope.AnyMailbox:
		return fmt.Errorf("%s: %w", id, ErrNoMessage)
	}
	return fmt.Errorf("%s in the mailbox %s: %w", id, v.scope.Mailbox, ErrNoMessage)
}

// findCursor is like findID, but accepts an empty ID, which means the start of a list.
func (v View) findCursor(t *hostdb.Tx, side hostdb.Side, after string) (string, error) {
	if after == "" {
		return "", nil
	}
	return v.findID(t, side, after)
}

// expandID returns the ID of which text is a prefix. It returns any other text unchanged.
func (v View) expandID(ctx context.Context, side hostdb.Side, text string) (string, error) {
	if text == "" {
		return "", nil
	}
	id, err := v.host.db.ReadValue(ctx, func(t *hostdb.Tx) (string, error) { return v.findID(t, side, text) })
	if errors.Is(err, ErrNoMessage) {
		return text, nil
	}
	return id, err
}

// findThread returns the thread of the message id, or id itself if that names a thread. A full
// message ID comes first, because senders can give a thread any name.
func (v View) findThread(t *hostdb.Tx, id string) (string, error) {
	msg, findErr := v.findID(t, hostdb.BothSides, id)
	if findErr != nil || msg != id {
		first, err := v.scope.Thread(t, id, "", 1)
		if err != nil || len(first) > 0 {
			return id, err
		}
	}
	if findErr != nil {
		return "", findErr
	}
	return hostdb.ThreadOf(t, msg)
}

// ThreadID returns the thread of the message id. It returns any other text unchanged.
func (v View) ThreadID(ctx context.Context, id string) (string, error) {
	if len(id) < minDraftPrefix {
		return id, nil
	}
	thread, err := v.host.db.Load(ctx, v.findThread, id)
	if errors.Is(err, ErrNoMessage) {
		return id, nil
	}
	return thread, err
}

// Thread is a page of a conversation.
type Thread struct {
	ID string `json:"thread"`
	Page[Message]
}

// Thread returns a page of a conversation in order of arrival, with bodies. id is the thread's ID or
// that of any message in it. The page starts after the message after, unless that is empty.
func (v View) Thread(ctx context.Context, id, after string, limit int) (Thread, error) {
	return v.host.db.ReadValue(ctx, func(t *hostdb.Tx) (Thread, error) {
		thread, err := v.findThread(t, id)
		if err != nil {
			return Thread{}, err
		}
		after, err := v.findCursor(t, hostdb.BothSides, after)
		if err != nil {
			return Thread{}, err
		}
		rows, err := v.scope.Thread(t, thread, after, limit+1)
		if err != nil {
			return Thread{}, err
		}
		list := make([]Message, len(rows))
		for i, d := range rows {
			if list[i], err = messageIn(t, d); err != nil {
				return Thread{}, err
			}
			list[i].fillListed(d.Msg, d.Envelope)
		}
		return Thread{thread, newPage(list, limit)}, nil
	})
}

// Sent returns a page of sent mail, newest first and without bodies. It starts after the message
// after, unless that is empty. The view of all mailboxes leaves out mail that stayed on this host.
func (v View) Sent(ctx context.Context, after string, limit int) (Page[SentMessage], error) {
	list, err := v.host.db.ReadValue(ctx, func(t *hostdb.Tx) ([]SentMessage, error) {
		after, err := v.findCursor(t, hostdb.Sent, after)
		if err != nil {
			return nil, err
		}
		return v.newestSent(t, after, limit+1)
	})
	return newPage(list, limit), err
}

// SentMail returns one sent message, with its body.
func (v View) SentMail(ctx context.Context, id string) (SentMessage, error) {
	id, err := v.SentID(ctx, id)
	if err != nil {
		return SentMessage{}, err
	}
	return v.host.SentMail(ctx, id)
}

// Routes returns the routes of a sent message. Unlike SentMail, it does not need to read the message.
func (v View) Routes(ctx context.Context, id string) ([]Route, error) {
	return v.host.db.ReadValue(ctx, func(t *hostdb.Tx) (_ []Route, err error) {
		var m SentMessage
		if m.ID, err = v.findID(t, hostdb.Sent, id); err != nil {
			return nil, err
		}
		err = v.host.loadProgress(t, &m)
		return m.Routes, err
	})
}

// WaitingMail returns the view's mail that [Host.Cancel] can stop, oldest first.
func (v View) WaitingMail(ctx context.Context) ([]Waiting, error) {
	routes, err := v.host.db.ReadValue(ctx, hostdb.AllWaiting)
	routes = slices.DeleteFunc(routes, func(r hostdb.WaitingRoute) bool { return !v.includes(senderMailbox(r.Sender)) })
	return waitingMail(routes), err
}

// FailedMail returns the view's mail that [Host.Resend] can send again, oldest first.
func (v View) FailedMail(ctx context.Context) ([]Waiting, error) {
	routes, err := v.host.db.ReadValue(ctx, hostdb.AllFailed)
	routes = slices.DeleteFunc(routes, func(r hostdb.WaitingRoute) bool {
		return !v.includes(senderMailbox(r.Sender)) || !v.host.isLocalAddress(r.Sender) // the host may have been renamed
	})
	return waitingMail(routes), err
}

func (v View) includes(mailbox string) bool { return v.scope.AnyMailbox || mailbox == v.scope.Mailbox }
