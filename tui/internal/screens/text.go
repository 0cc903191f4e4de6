package screens

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/charmbracelet/bubbles/key"
	"github.com/dustin/go-humanize"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/describe"
	"github.com/agentmbx/agentmbx/admin/health"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/tui/internal/kit"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

func fact(label, value string) describe.Fact { return describe.Fact{Label: label, Value: value} }

// alarmIf is like fact, for a value that may need the operator.
func alarmIf(is bool, label, value string) describe.Fact {
	if is {
		return describe.Fact{Label: label, Value: value, Severity: health.Critical}
	}
	return fact(label, value)
}

// factsOf returns the facts that have a value.
func factsOf(facts ...describe.Fact) describe.Facts {
	return slices.DeleteFunc(facts, func(f describe.Fact) bool { return f.Value == "" })
}

// hostName names a host in a table or a title.
func hostName(h admin.Host) string { return cmp.Or(h.Name, h.Fingerprint) }

// countIfAny formats n, or returns "" for zero, so that a column of zeros is hidden.
func countIfAny(n int64) string {
	if n == 0 {
		return ""
	}
	return humanize.Comma(n)
}

// stateTones has the tones of the words in a column of states.
var stateTones = map[string]widget.Tone{
	"live": widget.Good, "online": widget.Good, "ok": widget.Good, "verified": widget.Good, "passed": widget.Good, "delivered": widget.Good, "active": widget.Good,
	"pending": widget.Warn, "running": widget.Warn, "held": widget.Warn, "hash only": widget.Warn, "after restore": widget.Warn, "before rekey": widget.Warn, "foreign copy": widget.Warn,
	"FAILED": widget.Alarm, "no": widget.Faint, "replaced": widget.Chart,
}

func stateTone(text string) widget.Tone { return stateTones[text] }

// maxListedRows limits how many of the affected rows a dialog lists.
const maxListedRows = 6

// dialogText lists the first rows of an action, counts the rest, and ends with the action's effect.
func dialogText[T any](list []T, line func(T) string, effect string) (lines []string) {
	for _, v := range list[:min(len(list), maxListedRows)] {
		lines = append(lines, line(v))
	}
	if n := len(list) - maxListedRows; n > 0 {
		lines = append(lines, "… and "+humanize.Comma(int64(n))+" more")
	}
	return append(lines, "", effect)
}

// prettyJSON returns raw as indented lines, preserving its numbers and key order.
func prettyJSON(raw json.RawMessage) []string {
	var b bytes.Buffer
	if err := json.Indent(&b, raw, "", "  "); err != nil {
		return []string{string(raw)}
	}
	return strings.Split(b.String(), "\n")
}

// traceAction opens the trace of a row's message.
func traceAction[T any](id func(T) string) kit.Action[T] {
	return kit.Action[T]{Key: widget.Bind("trace", "t"), Rare: true, Applies: func(v T) bool { return id(v) != "" },
		Run: func(_ kit.Env, v T) kit.Effect { return kit.Effect{Open: newTrace(id(v)), Named: true} }}
}

// opens returns the action of a key that opens a screen, whichever row is selected.
func opens[T any](key key.Binding, open func() kit.Screen) kit.Action[T] {
	return kit.Action[T]{Key: key, NoRow: true, Run: func(kit.Env, T) kit.Effect { return kit.Effect{Open: open()} }}
}

// asks returns the action of a key that opens a dialog, whichever row is selected.
func asks[T any](key key.Binding, dialog func(kit.Env) kit.Dialog) kit.Action[T] {
	return kit.Action[T]{Key: key, NoRow: true, Dialog: func(e kit.Env, _ []T) kit.Dialog { return dialog(e) }}
}

// stoppedAfter adds to the error of a change how many rows it had changed before.
func stoppedAfter(err error, done, total int) error {
	if err == nil || done == 0 {
		return err
	}
	return fmt.Errorf("stopped after at least %d of %d: %v", done, total, err) // not wrapped: an unsent call would read as "nothing was changed"
}

// applyToEach calls do for each element of list. If the relay refuses one, for example
// because another operator has already handled it, the rest are still tried. verb and the
// singular noun one are used in the summary.
func applyToEach[T any](list []T, verb, one string, do func(T) error) (kit.Result, error) {
	done, why := 0, error(nil)
	for _, v := range list {
		err := do(v)
		if err == nil {
			done++
			continue
		}
		why = cmp.Or(why, err)
		if admin.Kind(err) == "" { // no verdict from the relay, so the remaining calls would fail too
			break
		}
	}
	text := verb + " " + display.Plural(done, one)
	switch {
	case why == nil:
		return kit.Result{Text: text}, nil
	case done == 0:
		return kit.Result{}, why
	}
	return kit.Result{}, fmt.Errorf("%v: %s of %d", why, text, len(list))
}

// validWith returns the validation of a form that parse reads.
func validWith[T any](parse func(kit.Form) (T, error)) func(kit.Form) error {
	return func(f kit.Form) error {
		_, err := parse(f)
		return err
	}
}

// typeable returns name as the word that confirms a permanent action, or else fallback if the name
// would be hard to read or type.
func typeable(name, fallback string) string {
	if name == "" || len(name) > 50 || !widget.IsPlainASCII(name) || strings.TrimSpace(name) != name {
		return fallback
	}
	return name
}
