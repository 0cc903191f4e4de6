package tui

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	tea "github.com/charmbracelet/bubbletea"
	"github.com/dustin/go-humanize"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/tui/internal/kit"
)

// slowResponse is how long a request may take before the last status counts as stale.
const slowResponse = 3 * time.Second

// staleReason says why the last status may no longer be true, or returns "" if it is
// current. Nothing may report the relay as healthy unless it returns "".
func (m app) staleReason() string {
	slow := func(since time.Time) bool { return m.now.Sub(since) >= slowResponse }
	switch err := m.tabs[m.current].err; {
	case m.task != nil:
		return m.task.Name
	case m.disconnected:
		return "disconnected"
	case m.statusRequestErr != nil, err != nil && !kit.IsFilterError(err) && !errors.Is(err, errkind.ErrRefused): // a refusal concerns one screen
		return "request failed"
	case m.statusInFlight && slow(m.statusRequestedAt), slices.ContainsFunc(m.tabs, func(t tab) bool { return t.loading && slow(t.requestedAt) }):
		return "no response"
	case !m.hasStatus:
		return "connecting"
	case m.paused:
		return "paused"
	}
	return ""
}

// statusBadges returns the relay's state for the header, most important first.
func (m app) statusBadges() (list []string) {
	switch why := m.staleReason(); {
	case why == "connecting":
		list = append(list, m.theme.Faint(why))
	case m.task != nil:
		list = append(list, m.theme.Warn(strings.ToUpper(why)))
	case why != "" && why != "paused":
		list = append(list, m.theme.Alarm("✗ "+strings.ToUpper(why)))
	case len(m.status.Problems) > 0:
		list = append(list, m.theme.Alarm("! "+strings.ToUpper(display.Plural(len(m.status.Problems), "alarm"))))
	case why == "":
		list = append(list, m.theme.Good("● healthy"))
	}
	if n := m.status.Pending; n > 0 {
		list = append(list, m.theme.Warn(fmt.Sprintf("%s waiting (%s)", humanize.Comma(int64(n)), keyPending.Help().Key)))
	}
	if m.status.Maintenance != nil {
		list = append(list, m.theme.Warn("MAINTENANCE"))
	}
	if m.isReadOnly() {
		list = append(list, m.theme.Warn("read-only"))
	}
	if m.paused {
		list = append(list, m.theme.Warn("PAUSED"))
	}
	return list
}

// statusMsg holds the relay's status, which the frame displays.
type statusMsg struct {
	status admin.Status
	err    error
}

func (m statusMsg) ResponseErr() error { return m.err }

// recordStatus records the response to a status request.
func (m app) recordStatus(msg statusMsg) (app, tea.Cmd) {
	m = m.clearHintOnFailure(m.statusRequestErr, msg.err)
	if m.statusInFlight, m.statusRequestErr = false, msg.err; msg.err != nil {
		return m, nil
	}
	changesRows := (m.status.Evidence == nil) != (msg.status.Evidence == nil) // of the quarantine
	if m.status, m.hasStatus = msg.status, true; changesRows {
		return m.loadTab(m.current)
	}
	return m, nil
}

// trackConnection records whether a request that ended at the given time reached the relay.
func (m app) trackConnection(msg tea.Msg, at time.Time) app {
	r, ok := msg.(kit.Response)
	switch {
	case !ok:
	case !m.disconnected && m.isDisconnected(r.ResponseErr()):
		m.disconnected, m.disconnectedAt = true, at
	case m.disconnected && r.ResponseErr() == nil:
		m.disconnected = false
		if m.statusIsOffline {
			m = m.setStatus("", nil)
		}
		if m.dialog != nil {
			m = m.withDialog(m.dialog.WithoutWarning())
		}
	}
	return m
}

func (m app) isDisconnected(err error) bool { return err != nil && m.options.Gone(err) }
