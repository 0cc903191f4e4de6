package tui

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/charmbracelet/bubbles/key"
	tea "github.com/charmbracelet/bubbletea"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// host is all there is to know of one host, with the list of whom it takes mail
// from below; enter opens its queue.
type host struct {
	textPane
	is hostNow
}

// hostNow is a host as it is now.
type hostNow struct {
	e     admin.Enrolment
	list  *admin.SenderList // nil when it published none
	queue *admin.Queue      // nil when it holds nothing
	known bool              // list and queue were asked for
}

// hostMsg is what a load of a host brings.
type hostMsg struct {
	key wire.PublicKey
	now hostNow
	err error
}

func (m hostMsg) failed() error { return m.err }

func newHost(p pane, e admin.Enrolment) screen {
	return host{textPane: textPane{pane: p}, is: hostNow{e: e}}
}

func (m host) load() tea.Cmd {
	if m.open != nil {
		return m.open.load()
	}
	svc, id := m.svc, m.is.e.Key
	return ask(func(ctx context.Context) (n hostNow, err error) {
		if n.e, err = svc.Enrolment(ctx, id); err != nil {
			return n, err
		}
		switch l, err := svc.SenderList(ctx, id); {
		case err == nil:
			n.list = &l
		case !errors.Is(err, admin.ErrNotFound):
			return n, err
		}
		p, err := svc.Queues(ctx, admin.QueueFilter{Paging: admin.Paging{Limit: 1}, Target: id})
		if len(p.Items) > 0 {
			n.queue = &p.Items[0]
		}
		n.known = true
		return n, err
	}, func(n hostNow, err error) tea.Msg { return hostMsg{id, n, err} })
}

func (m host) update(msg tea.Msg) (screen, tea.Cmd) {
	m.pane = m.hear(msg)
	var cmd tea.Cmd
	switch msg := msg.(type) {
	case hostMsg:
		if msg.err == nil && msg.key == m.is.e.Key {
			m.is = msg.now
		}
		return m, nil
	case blockMsg:
		return m, msg.act(m.pane)
	case tea.KeyMsg:
		if m.open == nil {
			return m.key(msg)
		}
	}
	m.pane, cmd = m.pass(msg)
	return m, cmd
}

func (m host) key(msg tea.KeyMsg) (screen, tea.Cmd) {
	p, cmd, handled := m.press(msg, len(m.lines(m.w)))
	if m.textPane = p; handled {
		return m, cmd
	}
	switch {
	case key.Matches(msg, keys.Open):
		q := admin.Queue{Target: m.is.e.Host, Live: m.is.e.RevokedAt.IsZero(), Account: m.is.e.Account}
		if m.is.queue != nil {
			q = *m.is.queue
		}
		m.open, cmd = newItems(m.pane, q), reload
	case key.Matches(msg, keys.Copy):
		cmd = copyText(m.is.e.Key.String())
	default:
		m.pane, cmd = m.hostKey(msg, m.is.e)
	}
	return m, cmd
}

func (m host) back() (screen, bool) {
	p, was := m.leave()
	m.pane = p
	return m, was
}

func (m host) title() string {
	name := clean(hostName(m.is.e.Host))
	if m.open != nil {
		return name + " › queue"
	}
	return name
}

func (m host) bindings() []key.Binding {
	if now := m.keysNow(); now != nil {
		return now
	}
	b := []key.Binding{keys.Open, m.off(keys.Block)}
	if m.is.e.Denial != nil {
		b = append(b, m.off(keys.Unblock))
	}
	if m.is.e.RevokedAt.IsZero() {
		b = append(b, m.off(keys.Revoke))
	}
	return append(b, keys.Copy, keys.Back, keys.Up, keys.Down)
}

func (m host) view(w, h int) string {
	if m.open != nil {
		return m.open.view(w, h)
	}
	return m.show(m.lines(w), w, h)
}

// lines are all there is to say.
func (m host) lines(w int) []string {
	e := m.is.e
	list := []fact{
		{label: "host", text: hostName(e.Host)},
		{label: "fingerprint", text: e.Fingerprint},
		{label: "key", text: e.Key.String()},
		m.state(),
		m.session(),
		{label: "account", text: orNone(e.Account)},
		{label: "organisation", text: orNone(e.Org)},
		{label: "client ID", text: e.ClientID},
		{label: "authorised by", text: e.AuthorizedBy},
		{label: "claimed owner", text: orNone(e.OwnerFP)},
		{label: "enrolled", text: when(m.now, e.EnrolledAt)},
		{label: "last seen", text: when(m.now, e.LastSeen)},
		m.queueFact(),
	}
	if e.ClientID == "" { // most relays have none
		list = slices.DeleteFunc(list, func(f fact) bool { return f.label == "client ID" })
	}
	lines := append(facts(m.look, list, w), "")
	switch l := m.is.list; {
	case !m.is.known:
		return append(lines, m.look.faint(cut("loading …", w)))
	case l == nil:
		return append(lines, m.look.heading(cut("Accepts mail from any host (no sender list)", w)))
	default:
		lines = append(lines, m.look.heading(cut(fmt.Sprintf("Accepts mail from %s (list published %s)", counted(int64(l.Count), "host"), ago(m.now, l.IAT)), w)))
		for _, s := range l.Senders {
			lines = append(lines, cut("  "+hostText(s), w))
		}
		return lines
	}
}

func (m host) state() fact {
	e := m.is.e
	switch {
	case !e.RevokedAt.IsZero():
		return fact{label: "state", text: "revoked " + when(m.now, e.RevokedAt), alarm: true}
	case e.Denial != nil:
		as := ""
		if e.Denial.ClientID != "" {
			as = " as client " + e.Denial.ClientID
		}
		return fact{label: "state", text: fmt.Sprintf("blocked%s %s by %s: %s", as, endOf(*e.Denial), e.Denial.Source, e.Denial.Reason), alarm: true}
	case e.AccountBlocked:
		return fact{label: "state", text: "blocked because its account is blocked: see :accounts", alarm: true}
	}
	return fact{label: "state", text: "live"}
}

// session says how long its enrolment holds. One that came with an account's token
// ends with it.
func (m host) session() fact {
	e := m.is.e
	f := fact{label: "session", alarm: e.SessionOver}
	switch {
	case !e.RevokedAt.IsZero():
		f.text = "ended"
	case e.SessionOver && e.SessionEnds.IsZero():
		f.text = "none: the host must enrol with an account token"
	case e.SessionOver:
		f.text = fmt.Sprintf("expired %s: the host must enrol again", when(m.now, e.SessionEnds))
	case e.SessionEnds.IsZero():
		f.text = "does not expire"
	default:
		f.text = "expires " + when(m.now, e.SessionEnds)
	}
	return f
}

func (m host) queueFact() fact {
	q := m.is.queue
	if q == nil {
		if !m.is.known {
			return fact{label: "queue", text: counted(m.is.e.Items, "item")}
		}
		return fact{label: "queue", text: "empty"}
	}
	text := fmt.Sprintf("%s, %s", counted(q.Items, "item"), size(q.Bytes))
	if q.Limit.Items > 0 {
		text += fmt.Sprintf(", %d%% of its quota", q.Percent)
	}
	if q.HeldItems > 0 {
		text += fmt.Sprintf(", %s held", count(q.HeldItems))
	}
	if !q.Oldest.IsZero() {
		text += ", oldest " + age(m.now, q.Oldest)
	}
	return fact{label: "queue", text: text}
}

func orNone(s string) string {
	if s == "" {
		return "none"
	}
	return s
}
