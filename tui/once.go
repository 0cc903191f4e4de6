package tui

import (
	"context"
	"fmt"
	"strings"

	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/tui/internal/kit"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// onceLines is the most lines that Once draws for a screen.
const onceLines = 64

// Once draws the first view of every numbered tab as plain text, w columns wide.
func Once(ctx context.Context, o Options, w int) (_ string, err error) {
	o.Colour = false
	m := newApp(o)
	m.w, m.h, m.hasStatus = max(w, minWidth), onceLines+frameLines, true
	var b strings.Builder
	fmt.Fprintf(&b, "agentmbx relay · %s · %s\n\n", widget.Sanitise(kit.Join(" · ", o.Context, o.Where)), display.Time(m.now))
	if m.status, err = m.service.Status(ctx); err != nil {
		return b.String(), err
	}
	e := m.env()
	e.Role = kit.Snapshot
	for i, t := range m.tabs {
		s, err := kit.LoadNow(ctx, e, t.Screen)
		if err != nil {
			return b.String(), fmt.Errorf("%s: %w", t.Title(), err)
		}
		fmt.Fprintf(&b, "== %d %s ==\n", i+1, t.Title())
		lines := kit.Map(strings.Split(clipView(s.View(e), m.w, onceLines), "\n"), func(line string) string { return strings.TrimRight(line, " ") })
		b.WriteString(strings.TrimRight(strings.Join(lines, "\n"), "\n") + "\n\n")
	}
	return m.encodeForTerminal(strings.TrimRight(b.String(), "\n") + "\n"), nil
}
