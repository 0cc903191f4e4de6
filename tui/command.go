package tui

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"

	tea "github.com/charmbracelet/bubbletea"

	"github.com/agentmbx/agentmbx/relay/util/input"
	"github.com/agentmbx/agentmbx/tui/internal/kit"
	"github.com/agentmbx/agentmbx/tui/internal/screens"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// tabNames are the names of the numbered tabs on the command line, in tab order.
var tabNames = sync.OnceValue(func() []string {
	return kit.Map(screens.Tabs(), func(s kit.Screen) string { return strings.ToLower(s.Title()) })
})

// aliases are other names that the command line accepts.
var aliases = map[string]string{"enrolments": "hosts", "enrollments": "hosts", "deliveries": "alerts", "drills": "backups", "denials": "deny",
	"context": "ctx", "contexts": "ctx", "logs": "log", "settings": "config", "q": "quit", "q!": "quit", "?": "help"}

// commandTabs has the tabs for the other commands of "agentmbx relay". A host of that name comes first.
var commandTabs = map[string]string{"status": "overview", "drill": "backups", "restore": "backups", "verify": "backups"}

// commandLine is the line that ":" opens.
type commandLine struct {
	widget.LineInput
	open       bool
	prefix     string // the prefix that tab is completing
	tabPresses int    // how often tab was pressed for that prefix
}

// commandNames lists what the command line completes. Screens without a tab come first
// because they are not visible elsewhere.
func (m app) commandNames() []string {
	names := kit.Map(m.namedScreens(), func(s screens.Entry) string { return s.Name })
	return slices.Concat(names, tabNames(), []string{"help", "quit"})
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
		c.LineInput = c.Edit(msg, kit.MaxFieldBytes)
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
		return s.Usage() + "  " + s.About
	}
	return "enter: find this host, key, fingerprint or message ID"
}

// namedScreens lists the screens that have no numbered tab.
func (m app) namedScreens() []screens.Entry {
	relays := screens.Entry{Name: "ctx", Arg: "[NAME]", About: "list the relays, or switch to one", Open: func(string) kit.Screen { return newContexts(m.contexts) }}
	return append([]screens.Entry{relays}, m.options.screens...)
}

func (m app) findScreen(name string) (screens.Entry, bool) {
	return kit.FindByID(m.namedScreens(), strings.ToLower(name), func(s screens.Entry) string { return s.Name })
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
	return m.setStatus("searching for "+text, nil), m.routeToTab(m.sessionID(), kit.Request(
		func(ctx context.Context) (msg searchMsg, err error) {
			msg.found, msg.exact, err = screens.Search(ctx, m.service, text)
			return msg, err
		},
		func(msg searchMsg, err error) tea.Msg {
			msg.text, msg.err = text, err
			return msg
		}))
}

// openByName opens the screen with this name. For a tab, arg becomes its filter.
func (m app) openByName(name, arg string) (next app, cmd tea.Cmd, ok bool) {
	name = strings.ToLower(name)
	name = cmp.Or(aliases[name], name)
	s, isNamed := m.findScreen(name)
	switch at := slices.Index(tabNames(), name); {
	case name == "ctx" && arg != "":
		m, cmd = m.startSwitch(arg)
	case isNamed && s.Check != nil && s.Check(arg) != nil:
		m = m.setStatus("", s.Check(arg))
	case isNamed:
		m, cmd = m.pushScreen(s.Open(arg), true)
	case at >= 0:
		m, cmd = m.showFiltered(at, arg)
	case name == "quit" && arg == "":
		m, cmd = m.quit()
	case name == "help" && arg == "":
		m.showingHelp, m.top = true, 0
	default:
		return m, nil, false
	}
	return m, cmd, true
}

// showFiltered shows a tab without its marks, and with text as its filter if it has one.
func (m app) showFiltered(at int, text string) (app, tea.Cmd) {
	s := m.tabs[at].Screen
	for cleared := true; cleared; {
		s, cleared = s.Back()
	}
	if list, ok := s.(kit.Filterer); ok && text != "" {
		s = list.WithFilter(text)
	}
	return m.withTab(at, func(t *tab) { t.Screen = s }).showTab(at)
}

// searchMsg is the result of screens.Search.
type searchMsg struct {
	text  string
	found kit.Effect
	exact bool
	err   error
}

func (m searchMsg) ResponseErr() error { return m.err }

// handleSearchResult opens what a search found, unless the operator has moved on.
func (m app) handleSearchResult(msg searchMsg) (app, tea.Cmd) {
	if msg.text != m.pendingSearch {
		return m, nil
	}
	m.pendingSearch = ""
	m = m.setStatus("", nil)
	switch names := m.completionsOf(msg.text); {
	case msg.err != nil:
		return m.setStatus("", fmt.Errorf("search for %s: %w", msg.text, msg.err)), nil
	case !msg.exact && commandTabs[strings.ToLower(msg.text)] != "":
		return m.runCommandLine(commandTabs[strings.ToLower(msg.text)])
	case !msg.exact && len(names) == 1 && names[0] != "quit":
		return m.runCommandLine(names[0])
	case msg.found.Open != nil || msg.found.Jump != "":
		return m.apply(m.current, msg.found)
	}
	return m.setStatus("", fmt.Errorf("no screen, host or message ID matches %q; ? lists the screens", widget.Truncate(msg.text, 40))), nil
}
