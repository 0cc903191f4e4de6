package kit

import (
	"fmt"
	"strings"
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
	word := func(d *Dialog) { d.ConfirmWord = "studio" }
	reason := func(d *Dialog) { d.Reason = RequiredReason }
	both := func(d *Dialog) { d.Reason, d.ConfirmWord = RequiredReason, "studio" }
	optional := func(d *Dialog) { d.Reason = OptionalReason }
	wordAndOptional := func(d *Dialog) { d.Reason, d.ConfirmWord = OptionalReason, "studio" }
	must := func(d *Dialog) { d.Fields = []Field{{Label: "until", Required: true}} }
	for _, tt := range []struct {
		name string
		make func(d *Dialog)
		keys []tea.KeyMsg
		want Verdict
	}{
		{"yes", nil, press("y"), Confirmed},
		{"no", nil, press("n"), Cancelled},
		{"enter is no", nil, press("enter"), Cancelled},
		{"esc is no", nil, press("esc"), Cancelled},
		{"q is no", nil, press("q"), Cancelled},
		{"other keys are ignored", nil, press("j", "Y", " "), StillOpen},
		{"a pasted y is ignored", nil, []tea.KeyMsg{paste("y")}, StillOpen},
		{"a word typed", word, press("s", "t", "u", "d", "i", "o", "enter"), Confirmed},
		{"incomplete word", word, press("s", "t", "enter"), StillOpen},
		{"y for a word", word, press("y", "enter"), StillOpen},
		{"wrong letter case", word, press("S", "t", "u", "d", "i", "o", "enter"), StillOpen},
		{"a reason, then yes", reason, press("o", "d", "d", "enter", "y"), Confirmed},
		{"no reason", reason, press("enter", "y"), StillOpen},
		{"y is part of the reason", reason, press("y"), StillOpen},
		{"a reason, then no", reason, press("o", "enter", "enter"), Cancelled},
		{"reason and word", both, append(press("o", "tab"), append([]tea.KeyMsg{paste("studio")}, press("enter")...)...), Confirmed},
		{"word without reason", both, append(press("tab"), append([]tea.KeyMsg{paste("studio")}, press("enter")...)...), StillOpen},
		{"a word, without the optional reason", wordAndOptional, press("studio", "enter"), Confirmed},
		{"stray keys for a word", wordAndOptional, press("enter", "enter", "y", "enter", "enter"), StillOpen},
		{"a y in the optional reason", optional, press("m", "y"), StillOpen},
		{"the word as the required reason", both, press("studio", "enter", "enter"), StillOpen},
		{"required field empty", must, press("enter", "y"), StillOpen},
		{"required field filled in", must, press("1", "h", "enter", "y"), Confirmed},
	} {
		d, verdict := Dialog{Title: "Do it?"}, StillOpen
		if tt.make != nil {
			tt.make(&d)
		}
		d = d.WithInitialFocus()
		for _, k := range tt.keys {
			d, verdict = d.Update(Env{}, k)
		}
		if verdict != tt.want {
			t.Errorf("%s: got verdict %d; want %d", tt.name, verdict, tt.want)
		}
	}
}

// A dialog asks for its confirmation only while the cursor is there.
func TestCursorIsWhereThePromptAsks(t *testing.T) {
	t.Parallel()
	fields, usualReason := []Field{{Label: "until", Value: "24h"}}, RequiredReason
	usualReason.Default = "flood"
	for _, tt := range []struct {
		dialog Dialog
		want   string
	}{
		{Dialog{}, "▸ Continue? y/N"},
		{Dialog{Reason: OptionalReason}, "reason: ▏"},
		{Dialog{Reason: usualReason}, "reason: ▏"},
		{Dialog{ConfirmWord: "studio"}, "confirm: ▏"},
		{Dialog{ConfirmWord: "studio", Reason: OptionalReason}, "confirm: ▏"},
		{Dialog{ConfirmWord: "studio", Reason: RequiredReason}, "reason: ▏"},
		{Dialog{ConfirmWord: "studio", Reason: OptionalReason, Fields: fields}, "until: 24h▏"},
		{Dialog{ConfirmWord: "studio", Reason: usualReason, Fields: fields}.FocusOnReason(), "reason: ▏"},
		{Dialog{ConfirmWord: "studio", Reason: OptionalReason, Fields: fields}.FocusOnReason(), "confirm: ▏"},
	} {
		d, e := tt.dialog.WithInitialFocus(), Env{Width: 80, Height: 20}
		if view := d.View(e); !strings.Contains(view, tt.want) {
			t.Errorf("got\n%s\nwant the cursor at %q", view, tt.want)
		}
		for range len(d.prompts()) + 1 {
			view := d.View(e)
			asks := strings.Contains(view, "y/N") || strings.Contains(view, "studio")
			if takes := strings.Contains(view, "▸") || strings.Contains(view, "confirm: ▏"); asks != takes {
				t.Errorf("got\n%s\nwant the request to confirm and the cursor together", view)
			}
			d, _ = d.Update(e, keyNamed("tab"))
		}
	}
}

func keyNamed(name string) tea.KeyMsg {
	if k, ok := map[string]tea.KeyType{"enter": tea.KeyEnter, "esc": tea.KeyEsc, "tab": tea.KeyTab}[name]; ok {
		return tea.KeyMsg{Type: k}
	}
	return tea.KeyMsg{Type: tea.KeyRunes, Runes: []rune(name)}
}

func paste(text string) tea.KeyMsg {
	return tea.KeyMsg{Type: tea.KeyRunes, Runes: []rune(text), Paste: true}
}

// A form that is taller than the window scrolls to the focused field.
func TestLongFormFollowsTheFocus(t *testing.T) {
	t.Parallel()
	d, e := Dialog{Title: "Set?", Lines: []string{"about"}, Reason: RequiredReason}, Env{Width: 60, Height: 12}
	for i := range 12 {
		d.Fields = append(d.Fields, Field{Label: fmt.Sprint("field ", i)})
	}
	for _, f := range d.Fields {
		if view := d.View(e); !strings.Contains(view, f.Label+": ▏") || strings.Count(view, "\n") >= e.Height {
			t.Fatalf("got\n%s\nwant the cursor in %s, within %d lines", view, f.Label, e.Height)
		}
		d, _ = d.Update(e, keyNamed("tab"))
	}
}
