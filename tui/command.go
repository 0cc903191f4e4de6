package tui

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/charmbracelet/bubbles/key"
	tea "github.com/charmbracelet/bubbletea"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay/input"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// tabNames are the names of the numbered tabs on the command line, in tab order.
var tabNames = []string{"overview", "queues", "hosts", "quarantine", "backups", "jobs", "log"}

// aliases are other names that the command line accepts.
var aliases = map[string]string{"enrolments": "hosts", "enrollments": "hosts", "deliveries": "alerts", "drills": "backups",
	"context": "ctx", "contexts": "ctx", "logs": "log", "q": "quit", "q!": "quit", "?": "help"}

// commandLine is the line that ":" opens.
type commandLine struct {
	widget.LineInput
	open       bool
	prefix     string // the prefix that tab is completing
	tabPresses int    // how often tab was pressed for that prefix
}

// commandNames lists what the command line completes. Screens without a tab come first
// because they are not visible elsewhere.
func (m app) commandNames() (names []string) {
	for _, s := range m.options.screens {
		names = append(names, s.name)
	}
	return slices.Concat(names, tabNames, []string{"help", "quit"})
}

func (m app) completionsOf(prefix string) []string {
	prefix = strings.ToLower(strings.TrimLeft(prefix, " "))
	names := m.commandNames()
	if prefix != "" {
		names = append(names, "enrolments") // the former name of the hosts tab
	}
	if strings.HasPrefix(prefix, "ctx ") {
		for _, c := range m.contexts {
			names = append(names, "ctx "+c.Name)
		}
	}
	return slices.DeleteFunc(names, func(name string) bool { return !strings.HasPrefix(strings.ToLower(name), prefix) })
}

// handleCommandKey handles a key while the command line is open.
func (m app) handleCommandKey(msg tea.KeyMsg) (app, tea.Cmd) {
	c := m.command
	switch msg.Type {
	case tea.KeyEsc:
		c = commandLine{}
	case tea.KeyEnter:
		m.command = commandLine{}
		return m.runCommandLine(input.Trim(c.Text))
	case tea.KeyTab:
		if list := m.completionsOf(c.prefix); len(list) > 0 {
			c.LineInput = widget.LineInput{Text: list[c.tabPresses%len(list)]}
			c.tabPresses++
		}
	default:
		c.LineInput = c.Edit(msg, maxFieldBytes)
		c.prefix, c.tabPresses = c.Text, 0
	}
	m.command = c
	return m, nil
}

// commandHint is displayed above the command line.
func (m app) commandHint() string {
	if list := m.completionsOf(m.command.prefix); len(list) > 0 {
		return "tab: " + strings.Join(list, " ")
	}
	name, _, _ := strings.Cut(strings.TrimSpace(m.command.Text), " ")
	if s, ok := m.findScreen(name); ok {
		return s.usage() + "  " + s.about
	}
	return "enter: find this host, key, fingerprint or message ID"
}

func (s screenSpec) usage() string { return strings.TrimSpace(":" + s.name + " " + s.arg) }

func (m app) findScreen(name string) (screenSpec, bool) {
	for _, s := range m.options.screens {
		if strings.EqualFold(s.name, name) {
			return s, true
		}
	}
	return screenSpec{}, false
}

// runCommandLine runs a command line: a screen name with an optional argument, or a search.
func (m app) runCommandLine(text string) (app, tea.Cmd) {
	if text == "" {
		return m, nil
	}
	name, arg, _ := strings.Cut(text, " ")
	if next, cmd, ok := m.openByName(name, input.Trim(arg)); ok {
		return next, cmd
	}
	m.pendingSearch = text
	return m.setStatus("searching for "+text, nil), request(
		func(ctx context.Context) (found searchMsg, err error) {
			if found.hosts, err = findHosts(ctx, m.svc, text); err == nil && !hasHostNamed(text, found.hosts) {
				found.pending = findPending(ctx, m.svc, text, len(found.hosts) == 0)
			}
			return found, err
		},
		func(found searchMsg, err error) tea.Msg {
			found.session, found.text, found.at, found.err = m.sessionID(), text, m.options.Now(), err
			return found
		})
}

// openByName opens the screen with this name. For a tab, arg becomes its filter.
func (m app) openByName(name, arg string) (next app, cmd tea.Cmd, ok bool) {
	name = strings.ToLower(name)
	if full, ok := aliases[name]; ok {
		name = full
	}
	if name == "ctx" && arg != "" {
		m, cmd = m.startSwitch(arg)
		return m, cmd, true
	}
	if s, ok := m.findScreen(name); ok {
		if s.check != nil {
			if err := s.check(arg); err != nil {
				return m.setStatus("", err), nil, true
			}
		}
		m, cmd = m.pushScreen(s.open(m.newPane(), arg))
		return m, cmd, true
	}
	switch at := slices.Index(tabNames, name); {
	case at >= 0:
		m, cmd = m.showFiltered(at, arg)
	case name == "quit" && arg == "":
		cmd = tea.Quit
	case name == "help" && arg == "":
		m.showingHelp, m.top = true, 0
	default:
		return m, nil, false
	}
	return m, cmd, true
}

// showFiltered shows a tab's top level and types text into its filter, if it has one.
func (m app) showFiltered(at int, text string) (app, tea.Cmd) {
	s := m.tabs[at].screen
	for closed := true; closed; {
		s, closed = s.goBack()
	}
	var cmd tea.Cmd
	if text != "" && slices.ContainsFunc(s.keyBindings(), func(b key.Binding) bool { return b.Help() == keys.Filter.Help() }) {
		for _, k := range []tea.KeyMsg{{Type: tea.KeyRunes, Runes: []rune("/")}, {Type: tea.KeyRunes, Runes: []rune(text), Paste: true}, {Type: tea.KeyEnter}} {
			s, cmd = s.update(k)
		}
	}
	m, load := m.withTab(at, func(t *tab) { t.screen = s }).showTab(at)
	return m, tea.Batch(load, m.routeToTab(at, cmd))
}

// findHosts returns the hosts that text names exactly or, failing that, up to two that
// it matches in part.
func findHosts(ctx context.Context, svc admin.API, text string) ([]admin.Enrolment, error) {
	if len(text) > maxFilterBytes { // too long for a host, but it may be a message ID
		return nil, nil
	}
	hosts, err := svc.Resolve(ctx, text)
	if err != nil || len(hosts) > 0 || isMessageID(text) {
		return hosts, err
	}
	page, err := fetchRows(ctx, enrolmentsMatching(svc, admin.StateAll, text, time.Time{}), "", 2, searchCalls)
	return page.Items, err
}

func hasHostNamed(text string, hosts []admin.Enrolment) bool {
	return slices.ContainsFunc(hosts, func(e admin.Enrolment) bool { return strings.EqualFold(e.Name, text) })
}

// searchCalls limits the requests of one search for part of a host's name.
const searchCalls = 20

// isMessageID reports whether text has the form of an envelope's, receipt's or expiry
// notice's ID. ":trace ID" accepts any other form.
func isMessageID(text string) bool {
	return wire.ValidID(strings.ToUpper(text)) || strings.HasPrefix(text, "receipt:") || strings.HasPrefix(text, "expired:")
}

// searchMsg is the response to a search for hosts.
type searchMsg struct {
	session int
	text    string
	at      time.Time
	hosts   []admin.Enrolment
	pending string // a filter for the Pending screen, if a pending host matched
	err     error
}

func (m searchMsg) responseErr() error { return m.err }

// handleSearchResult opens what a search found, unless the operator has moved on.
func (m app) handleSearchResult(msg searchMsg) (app, tea.Cmd) {
	if m = m.trackConnection(msg, msg.at); msg.text != m.pendingSearch {
		return m, nil
	}
	m.pendingSearch = ""
	m = m.setStatus("", nil)
	exact := hasHostNamed(msg.text, msg.hosts)
	name, arg := "", ""
	switch screens := m.completionsOf(msg.text); {
	case msg.err != nil:
		return m.setStatus("", fmt.Errorf("search for %s: %w", msg.text, msg.err)), nil
	case isMessageID(msg.text): // checked first, because a host could name itself after a message ID
		name, arg = "trace", msg.text
		if upper := strings.ToUpper(arg); wire.ValidID(upper) {
			arg = upper
		}
	case !exact && len(screens) == 1 && screens[0] != "quit":
		name = screens[0]
	case msg.pending != "":
		name, arg = "pending", msg.pending
	case len(msg.hosts) == 1:
		return m.pushScreen(newHost(m.newPane(), msg.hosts[0]))
	case len(msg.hosts) > 1:
		name, arg = "hosts", msg.text
	}
	if next, cmd, ok := m.openByName(name, arg); ok {
		return next, cmd
	}
	return m.setStatus("", fmt.Errorf("no screen, host or message ID matches %q; ? lists the screens", widget.Truncate(msg.text, 40))), nil
}
