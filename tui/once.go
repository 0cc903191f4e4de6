package tui

import (
	"context"
	"fmt"
	"strings"

	"github.com/agentmbx/agentmbx/relay/display"
	"github.com/agentmbx/agentmbx/tui/internal/kit"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// Once draws at most onceLines lines and runs at most onceLoads loads for each screen.
const (
	onceLines = 40
	onceLoads = 4
)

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
	for i, t := range m.tabs {
		s, err := loadOnce(ctx, m.env(), t.Screen)
		if err != nil {
			return b.String(), fmt.Errorf("%s: %w", t.Title(), err)
		}
		fmt.Fprintf(&b, "== %d %s ==\n", i+1, t.Title())
		lines := strings.Split(clipView(s.View(m.env()), m.w, onceLines), "\n")
		for j := range lines {
			if rest, chosen := strings.CutPrefix(lines[j], "▸"); chosen { // a snapshot has no selection
				lines[j] = " " + rest
			}
			lines[j] = strings.TrimRight(lines[j], " ")
		}
		b.WriteString(strings.TrimRight(strings.Join(lines, "\n"), "\n") + "\n\n")
	}
	return m.encodeForTerminal(strings.TrimRight(b.String(), "\n") + "\n"), nil
}

// loadOnce loads a screen synchronously until it needs no more data, at most onceLoads times.
func loadOnce(ctx context.Context, e kit.Env, s kit.Screen) (kit.Screen, error) {
	for range onceLoads {
		if err := ctx.Err(); err != nil {
			return s, err
		}
		msg := s.Load(e)()
		if err := kit.ErrorOf(msg); err != nil {
			return s, err
		}
		var effect kit.Effect
		if s, effect = s.Update(e, msg); !effect.Reload {
			break
		}
	}
	return s, nil
}
