package tui

import (
	"fmt"
	"slices"
	"strings"

	"github.com/charmbracelet/bubbles/key"

	"github.com/agentmbx/agentmbx/admin"
)

// View draws the frame and the screen in it.
func (m app) View() string {
	if m.w <= 0 || m.h <= 0 {
		return ""
	}
	if m.small() {
		return m.last(block([]string{m.tooSmall()}, m.w, m.h))
	}
	status := m.statusLines()
	body := m.body(m.w, m.h-frameLines+1-len(status))
	return m.last(strings.Join([]string{m.header(), m.tabLine(), body, strings.Join(status, "\n"), m.footer()}, "\n"))
}

// tooSmall says which size is needed, in as many words as there is room for.
func (m app) tooSmall() string {
	need := fmt.Sprintf("%d×%d", minWidth, minHeight)
	for _, s := range []string{
		fmt.Sprintf("agentmbx needs %s; this window is %d×%d (q quits)", need, m.w, m.h),
		fmt.Sprintf("needs %s; this is %d×%d", need, m.w, m.h),
		"needs " + need,
	} {
		if width(s) <= m.w {
			return s
		}
	}
	return cut(need, m.w)
}

// last is what the terminal gets.
func (m app) last(view string) string {
	if m.o.ASCII {
		return ascii(view)
	}
	return view
}

// header says which relay this is, how it is, and how old what is shown is.
func (m app) header() string {
	version, right := "", m.badges()
	if m.knows {
		version = " " + m.status.Version
	}
	if at := m.tabs[m.shown].loaded; !at.IsZero() {
		right = append(right, "updated "+ago(m.now, at))
	}
	end := strings.Join(right, " · ")
	free := m.w - width(end) - 2
	name := "agentmbx relay" + clean(version) + " · "
	where := fit(name+m.o.Where, free)
	if len(where) > len(name) && strings.HasPrefix(where, name) {
		where = m.look.strong(name[:len(name)-len(" · ")]) + where[len(name)-len(" · "):]
	}
	if free <= 0 {
		return cutDrawn(end, m.w)
	}
	return cutDrawn(where+"  "+end, m.w)
}

// shortTabTitles replace the titles of the tabs in a line that is too narrow for them.
var shortTabTitles = []string{"Over", "Queues", "Enrol", "Quar", "Backups", "Jobs", "Log"}

// tabLine lists the tabs with the current screen in brackets. If the titles do not fit,
// the other tabs are abbreviated, and then reduced to their numbers.
func (m app) tabLine() (line string) {
	full := make([]string, len(tabNames))
	for i := range full {
		full[i] = tabName(m.tabs[i].title())
	}
	for _, titles := range [][]string{full, shortTabTitles, make([]string, len(full))} {
		if line = m.tabsTitled(titles); width(line) <= m.w {
			break
		}
	}
	return cutDrawn(line, m.w)
}

const maxTabName = 24

func (m app) tabsTitled(titles []string) string {
	var b strings.Builder
	before := " "
	for i, t := range m.tabs {
		name := cut(tabName(t.title()), maxTabName)
		if i < len(tabNames) {
			if i != m.shown {
				name = titles[i]
			}
			name = strings.TrimSpace(fmt.Sprintf("%d %s", i+1, name))
		}
		switch {
		case i == m.shown:
			b.WriteString("[" + m.look.selected(name) + "]")
			before = ""
		case i < len(tabNames):
			b.WriteString(before + name)
			before = " "
		}
	}
	return b.String()
}

// tabName is a title without what is open in the screen.
func tabName(title string) string {
	name, _, _ := strings.Cut(title, " › ")
	return name
}

// body is the screen, or what stands in its place.
func (m app) body(w, h int) string {
	t := m.tabs[m.shown]
	switch {
	case len(m.results) > 0:
		return scrolled(m.look, m.resultLines(w), m.top, w, h)
	case m.help:
		return scrolled(m.look, m.helpLines(w), m.top, w, h)
	case t.loaded.IsZero() && !m.gone.IsZero():
		lines := []string{"", "  Waiting for a relay to respond at", "  " + m.o.Where}
		if m.storeDir != "" {
			lines = append(lines, "", "  Start one with:", "  agentmbx relay serve --store-dir "+m.storeDir)
		}
		return block(wrapLines(lines, w), w, h)
	case t.loaded.IsZero() && t.err != nil:
		lines := []string{"", m.look.alarm("  Cannot load this screen:")}
		for _, l := range wrap(t.err.Error(), w-4, h-4) {
			lines = append(lines, "  "+l)
		}
		return block(append(lines, "", "  Retrying automatically. Press r to retry now."), w, h)
	}
	if o, is := t.screen.(detailScreen[admin.Overview]); is {
		o.stale = m.staleness()
		t.screen = o
	}
	view := exactly(t.view(w, h), w, h)
	if !m.gone.IsZero() {
		return m.look.grey(view)
	}
	return view
}

// exactly holds a view to its room, whatever a screen does.
func exactly(view string, w, h int) string { return block(strings.Split(view, "\n"), w, h) }

// maxStatus is how many lines what is said takes at most.
const maxStatus = 2

// statusLines say what happened last, on a rule.
func (m app) statusLines() []string {
	t, say, paint := m.tabs[m.shown], "", m.look.strong
	switch {
	case m.command.open:
		say = m.commandHint()
	case !m.gone.IsZero():
		say, paint = fmt.Sprintf("disconnected since %s, retrying", m.gone.UTC().Format("15:04:05Z")), m.look.alarm
		if m.said != "" {
			say += " · " + m.said
		}
	case m.said != "":
		say = m.said
		if m.saidErr {
			say, paint = "✗ "+say, m.look.alarm
		}
	case t.err != nil && !t.loaded.IsZero():
		say, paint = fmt.Sprintf("✗ cannot refresh (last updated %s): %v", ago(m.now, t.loaded), t.err), m.look.alarm
	case strings.Contains(t.title(), " › "):
		say = t.title()
	}
	if say == "" {
		hint := " press : for more screens and search ──"
		if m.typing() || len(m.results) > 0 {
			hint = ""
		}
		return []string{m.look.faint(strings.Repeat("─", m.w-width(hint)) + hint)}
	}
	lines := wrap(say, m.w-6, maxStatus)
	for i, l := range lines {
		lines[i] = m.look.faint("── ") + paint(l) + m.look.faint(" "+strings.Repeat("─", max(0, m.w-4-width(l))))
	}
	return lines
}

// footer shows the keys that do something here, as many as there is room for; help
// and quit always.
func (m app) footer() string {
	switch {
	case len(m.results) > 0:
		copies := keys.Copy
		copies.SetEnabled(m.results[0].value != "")
		return m.keyLine([]key.Binding{copies, bind("close", "esc")}, nil)
	case m.command.open:
		return m.look.key(m.command.view(":", m.w, true))
	case m.help:
		return m.keyLine([]key.Binding{keys.Back, keys.Up, keys.Down, keys.Command}, nil)
	}
	end := []key.Binding{keys.Help, keys.Quit}
	if m.tabs[m.shown].typing() {
		end = []key.Binding{keys.ForceQuit}
	}
	return m.keyLine(m.tabs[m.shown].bindings(), end)
}

func (m app) keyLine(list, end []key.Binding) string {
	tail, used := "", 0
	for _, b := range end {
		tail += "  " + m.hint(b)
	}
	room := m.w - width(tail)
	var b strings.Builder
	for _, k := range list {
		if !k.Enabled() {
			continue
		}
		s := m.hint(k)
		if used > 0 {
			s = "  " + s
		}
		if used+width(s) > room {
			break
		}
		used += width(s)
		b.WriteString(s)
	}
	return cutDrawn(b.String()+strings.TrimPrefix(tail, strings.Repeat(" ", max(0, 2-2*used))), m.w)
}

func (m app) hint(b key.Binding) string {
	does := b.Help().Desc
	if b.Help().Key == keys.Quit.Help().Key {
		does = "quit"
	}
	return m.look.key(b.Help().Key) + " " + does
}

// helpLines lists the current screen's keys, the global keys, and the screens without a tab.
func (m app) helpLines(w int) []string {
	screen := m.tabs[m.shown]
	lines := []string{m.look.strong("Keys for " + clean(screen.title()))}
	lines = append(lines, m.keyTable(screen.bindings(), w)...)
	lines = append(lines, m.look.strong("Everywhere"))
	lines = append(lines, m.keyTable(everywhere(), w)...)
	lines = append(lines, m.look.strong("Commands (tab completes a name)"))
	for _, s := range slices.Concat(m.o.screens, []screenSpec{
		{name: "HOST", about: "find by name, key or fingerprint"},
		{name: "MESSAGE-ID", about: "trace a message"},
		{name: "queues", arg: "TEXT", about: "open any tab, with a filter"},
		{name: "q", about: "quit"},
	}) {
		lines = append(lines, " "+m.look.key(fit(s.usage(), 21))+" "+cut(s.about, w-23))
	}
	return lines
}

// resultLines draws the first result. It has no border, so that the value can be selected.
func (m app) resultLines(w int) []string {
	r := m.results[0]
	lines := []string{m.look.strong(cut(r.text, w)), ""}
	if r.value != "" {
		lines = append(append(lines, wrap(r.value, w, maxWrapped)...), "")
	}
	return append(lines, wrapLines(r.lines, w)...)
}

// keyTable lays keys out in columns.
func (m app) keyTable(list []key.Binding, w int) (lines []string) {
	const cell = 38
	per := max(1, w/cell)
	seen := map[string]bool{}
	n := 0
	for _, b := range list {
		h := b.Help()
		if !b.Enabled() || seen[h.Key] {
			continue
		}
		seen[h.Key] = true
		if n%per == 0 {
			lines = append(lines, " ")
		}
		n++
		lines[len(lines)-1] += m.look.key(fit(h.Key, 13)) + " " + fit(h.Desc, cell-15) + " "
	}
	return lines
}
