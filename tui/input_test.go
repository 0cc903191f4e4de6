package tui

import (
	"strings"
	"testing"
	"unicode/utf8"

	tea "github.com/charmbracelet/bubbletea"

	"github.com/agentmbx/agentmbx/tui/internal/kit"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

func paste(text string) tea.KeyMsg {
	return tea.KeyMsg{Type: tea.KeyRunes, Runes: []rune(text), Paste: true}
}

func TestLineInput(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name, pasted string
		keys         []string
		want         string
	}{
		{"paste is sanitised", "a\nb\x1b[31m\u202ec全\u0301", nil, "a b[31mc全\u0301▏"},
		{"backspace", "a全", []string{"backspace"}, "a▏"},
		{"insert", "ac", []string{"left", "b"}, "ab▏c"},
		{"home and delete", "abc", []string{"home", "delete", "right"}, "b▏c"},
		{"delete a word", "one two", []string{"ctrl+w"}, "one ▏"},
		{"delete to the start", "abc", []string{"left", "ctrl+u"}, "▏c"},
		{"ctrl+v does nothing", "abc", []string{"ctrl+v"}, "abc▏"},
		{"long text shows its end", strings.Repeat("x", 40) + "end", nil, "…" + strings.Repeat("x", 15) + "end▏"},
		{"long text follows the cursor", "start" + strings.Repeat("x", 40), []string{"home"}, "▏start" + strings.Repeat("x", 13) + "…"},
	} {
		in := widget.LineInput{}.Edit(paste(tt.pasted), kit.MaxFieldBytes)
		for _, k := range tt.keys {
			in = in.Edit(keyNamed(k), kit.MaxFieldBytes)
		}
		if got := in.View("", 20, true); got != tt.want {
			t.Errorf("%s: got %q; want %q", tt.name, got, tt.want)
		}
	}
}

// No text and no sequence of keys breaks the size limit, the width or the sanitising.
func FuzzLineInput(f *testing.F) {
	for _, s := range hostile {
		f.Add(s, []byte{0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13})
	}
	f.Add("ab", []byte{0, 12})
	pressed := []tea.KeyMsg{{Type: tea.KeyLeft}, {Type: tea.KeyRight}, {Type: tea.KeyHome}, {Type: tea.KeyEnd}, {Type: tea.KeyBackspace},
		{Type: tea.KeyDelete}, {Type: tea.KeyCtrlW}, {Type: tea.KeyCtrlK}, {Type: tea.KeyCtrlU}, {Type: tea.KeyCtrlLeft}, {Type: tea.KeyCtrlRight},
		{Type: tea.KeyDown}, {Type: tea.KeyDelete, Alt: true}}
	f.Fuzz(func(t *testing.T, text string, keys []byte) {
		const limit = 50
		in, all := widget.LineInput{}.Edit(paste(text), limit), append([]tea.KeyMsg{paste(text)}, pressed...)
		for _, k := range keys {
			in = in.Edit(all[(int(k)+1)%len(all)], limit)
			if len(in.Text) > limit || in.RunesAfterCursor < 0 || in.RunesAfterCursor > utf8.RuneCountInString(in.Text) {
				t.Fatalf("got %+v; want at most %d bytes and the cursor inside them", in, limit)
			}
			assertFits(t, "input", in.View("/ ", 20, true), 20, 1)
		}
	})
}
