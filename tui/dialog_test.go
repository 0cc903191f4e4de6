package tui

import (
	"testing"

	tea "github.com/charmbracelet/bubbletea"
)

// Only an explicit confirmation runs the action. Enter, q, n, esc, an incomplete word and a
// pasted y do not.
func TestDialog(t *testing.T) {
	t.Parallel()
	press := func(names ...string) (msgs []tea.KeyMsg) {
		for _, n := range names {
			msgs = append(msgs, keyNamed(n))
		}
		return msgs
	}
	word := func(d *dialog) { d.confirmWord = "studio" }
	reason := func(d *dialog) { d.needsReason = true }
	both := func(d *dialog) { d.needsReason, d.confirmWord = true, "studio" }
	must := func(d *dialog) { d.fields = []formField{{label: "until", required: true}} }
	for _, tt := range []struct {
		name         string
		make         func(d *dialog)
		keys         []tea.KeyMsg
		done, closed bool
	}{
		{"yes", nil, press("y"), true, true},
		{"no", nil, press("n"), false, true},
		{"enter is no", nil, press("enter"), false, true},
		{"esc is no", nil, press("esc"), false, true},
		{"q is no", nil, press("q"), false, true},
		{"other keys are ignored", nil, press("j", "Y", " "), false, false},
		{"a pasted y is ignored", nil, []tea.KeyMsg{paste("y")}, false, false},
		{"a word typed", word, press("s", "t", "u", "d", "i", "o", "enter"), true, true},
		{"incomplete word", word, press("s", "t", "enter"), false, false},
		{"y for a word", word, press("y", "enter"), false, false},
		{"wrong letter case", word, press("S", "t", "u", "d", "i", "o", "enter"), false, false},
		{"a reason, then yes", reason, press("o", "d", "d", "enter", "y"), true, true},
		{"no reason", reason, press("enter", "y"), false, false},
		{"y is part of the reason", reason, press("y"), false, false},
		{"a reason, then no", reason, press("o", "enter", "enter"), false, true},
		{"reason and word", both, append(press("o", "tab"), append([]tea.KeyMsg{paste("studio")}, press("enter")...)...), true, true},
		{"word without reason", both, append(press("tab"), append([]tea.KeyMsg{paste("studio")}, press("enter")...)...), false, false},
		{"required field empty", must, press("enter", "y"), false, false},
		{"required field filled in", must, press("1", "h", "enter", "y"), true, true},
	} {
		d := dialog{title: "Do it?", onConfirm: func(dialog) tea.Cmd { return reload }}
		if tt.make != nil {
			tt.make(&d)
		}
		done, closed := false, false
		for _, k := range tt.keys {
			var cmd tea.Cmd
			d, cmd, closed = d.update(k)
			done = cmd != nil
		}
		if done != tt.done || closed != tt.closed {
			t.Errorf("%s: got done %v, closed %v; want %v, %v", tt.name, done, closed, tt.done, tt.closed)
		}
	}
}
