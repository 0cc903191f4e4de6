package tui

import (
	"strconv"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/tui/internal/kit"
)

// On every list, each ID, fingerprint and name of the first row works as a filter,
// exactly as it is displayed at each width.
func TestFilterByVisibleText(t *testing.T) {
	t.Parallel()
	identifying := []string{"ID", "SEQ", "RUN", "JOB", "FILE", "FINGERPRINT", "HOST", "TARGET", "SENDER", "FROM", "TO", "ACCOUNT", "CHANNEL"}
	for _, keys := range [][]string{{"2"}, {"2", "enter"}, {"2", "enter", "o"}, {"3"}, {"3", "d"}, {"4"}, {"4", "o", "o"}, {"4", "o", "o", "o"}, {"4", "e"}, {"5"}, {"6"}, {"6", "enter"}, {"7"}} {
		for _, w := range []int{minWidth, 200} {
			s := newDriver(t, newFullService("build-runner-production-eu-west-01", "build-runner-production-eu-west-02", "studio"))
			s.resize(w, 23)
			lines := kit.Map(strings.Split(s.press(keys...).view(), "\n"), func(line string) string {
				row, _, _ := strings.Cut(strings.TrimPrefix(line, "│"), "│") // without the border and the preview
				return row
			})
			at := 0
			for !strings.HasPrefix(lines[at], "▸") {
				at++
			}
			tried := 0
			for _, title := range identifying {
				text := wordBelow(lines[at-1], lines[at], title)
				if text == "" {
					continue
				}
				tried++
				s.press("/").types(text).press("enter").sees("filter: "+text, "▸").lacks("✗").press("esc")
			}
			if tried == 0 && keys[0] < "6" { // runs and the log have no such column
				t.Errorf("%v at %d columns: found nothing to filter by in\n%s", keys, w, s.view())
			}
			s.press("/").types("no-such-row").press("enter").lacks("▸").sees("nothing found")
		}
	}
}

// wordBelow returns the word of a row that overlaps a column's title, or "".
func wordBelow(heading, row, title string) string {
	at := strings.Index(heading+" ", " "+title+" ")
	if at < 0 {
		return ""
	}
	cells := []rune(row)
	for i := at + 1; i <= at+len(title) && i < len(cells); i++ {
		if cells[i] != ' ' {
			before := string(cells[:i])
			after, _, _ := strings.Cut(string(cells[i:]), " ")
			return strings.TrimPrefix(before[strings.LastIndex(before, " ")+1:], "!") + after
		}
	}
	return ""
}

func TestQuarantineFilterOnARealRelay(t *testing.T) {
	t.Parallel()
	r := newRealRelay(t)
	sender, target := r.enrol("sender"), r.enrol("target")
	ids := []string{r.sendMessage(sender, target), r.sendMessage(r.enrol("other"), target)}
	page, err := r.local.Items(t.Context(), admin.ItemFilter{Paging: admin.Paging{Limit: 10}})
	testkit.NoError(t, err)
	refs := []relay.ItemRef{page.Items[0].ItemRef, page.Items[1].ItemRef}
	if _, err := r.local.Hold(t.Context(), admin.ItemAction{Action: admin.Action{Actor: "test", Reason: "why"}, Items: refs}); err != nil {
		t.Fatal(err)
	}
	r.resize(200, 23)
	for _, text := range []string{ids[0], strings.ToLower(ids[0]), "id:" + ids[0], "held " + ids[0], "…" + ids[0][14:], "from:send", sender.Pub().Fingerprint(), strconv.FormatInt(refs[0].Seq, 10) + " sender"} {
		r.command("quarantine "+text).sees("▸  held", "sender").lacks(ids[1]).lacks("✗")
	}
	r.command("hosts " + sender.Pub().String()).sees("▸  sender").lacks("target")
}

func TestTraceKey(t *testing.T) {
	t.Parallel()
	for _, keys := range [][]string{{"2", "enter"}, {"2", "enter", "enter"}, {"4", "o", "o"}, {"4", "G", "enter"}} {
		s := newDriver(t, newFullService()).press(keys...)
		before := s.view()
		if got := s.press("t").sees("[Trace]").press("esc").view(); got != before {
			t.Errorf("%v: got\n%s\nwant to return to\n%s", keys, got, before)
		}
	}
}
