package kit

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/charmbracelet/bubbles/key"
	tea "github.com/charmbracelet/bubbletea"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/describe"
	"github.com/agentmbx/agentmbx/admin/health"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// Dialog asks the operator to confirm a write. It keeps the rows that it was opened for, even
// if the list behind it changes. The default is to cancel. An irreversible write must set
// ConfirmWord, so that a single key cannot trigger it.
type Dialog struct {
	Title       string
	Lines       []string // describe the write; the dialog sanitises them
	Fields      []Field
	Reason      Reason
	ConfirmWord string // must be typed in full; if empty, y confirms
	Caution     string // precedes the request for ConfirmWord; the default says that there is no undo

	// Plan, if set, fetches lines that come before Lines. If it fails, the dialog is closed.
	// The write cannot be confirmed until it has succeeded.
	Plan func(context.Context) ([]string, error)
	// More is like Plan, for lines that come after Lines and that the operator need not wait for.
	More func(context.Context) ([]string, error)
	// Summary, if set, replaces Lines once Plan has succeeded.
	Summary func() describe.Summary

	Validate func(Form) error // may be nil
	Apply    Write
	Timeout  time.Duration // 0 means WriteTimeout
	// Task is set if Plan and Apply can take long. They then have no time limit, and the app
	// shows the progress that they report.
	Task *Task
	// TakesAccess makes the write wait until it is in the relay's bucket, and otherwise warn.
	TakesAccess bool

	typedWord        string
	focus            int // index of the focused prompt; the confirmation follows the last
	runesAfterCursor int // cursor position in the focused prompt
	warning          string
	top              int // first visible line of the text
	showsDetails     bool
}

// Write performs the write of a confirmed dialog in the background. a has the operator and the reason.
type Write func(ctx context.Context, a admin.Action, f Form) (Result, error)

// Field is a one-line input in a dialog.
type Field struct {
	Label, Hint string
	Value       string // the initial text
	Default     string // shown, and used while the field is empty
	Required    bool
	Secret      bool // its text is not displayed
}

// Reason is a dialog's last field, which is recorded in the relay log. The zero value asks for none.
type Reason Field

// The usual reasons.
var (
	RequiredReason = Reason{Label: "reason", Hint: "for the relay log", Required: true}
	OptionalReason = Reason{Label: "reason", Hint: "optional; for the relay log"}
)

// Form is the input of a confirmed dialog.
type Form struct {
	Now    time.Time // the moment of confirmation
	fields []Field
}

// Value returns the trimmed value of the field with this label, or its default.
func (f Form) Value(label string) string {
	field, _ := FindByID(f.fields, label, func(field Field) string { return field.Label })
	return cmp.Or(strings.TrimSpace(field.Value), field.Default)
}

// Result is the outcome of a write.
type Result struct {
	Text string // one line for the status bar
	// With Lines, Facts, a Summary or a Value, the result fills the window until the operator closes it.
	Lines   []string
	Facts   describe.Facts // displayed even if the write has failed
	Summary *describe.Summary
	Value   string  // displayed unbroken where it fits, and copied with "y": a link or a token
	Created string  // ID of a new row, which the list selects
	Open    Screen  // opened unless the operator has moved on
	Next    *Dialog // likewise

	// Run is a job's run that the write started. The app shows its progress, and at its end
	// reports the result of OnEnd, which may be nil.
	Run   *jobs.Run
	OnEnd func(jobs.Run) Result
}

// MaxFieldBytes is the size limit of a dialog's field.
const MaxFieldBytes = 500

// prompts returns the fields and the reason.
func (d Dialog) prompts() []Field {
	if d.Reason.Label == "" {
		return d.Fields
	}
	return append(slices.Clip(d.Fields), Field(d.Reason))
}

// FocusOnReason returns d with the cursor past its fields, for those that rarely need a change.
func (d Dialog) FocusOnReason() Dialog {
	d.focus = len(d.Fields)
	return d
}

// WithInitialFocus returns d as it opens. If only ConfirmWord has to be typed, the cursor starts
// there. It never skips a reason for the y/n prompt, which a y in that reason would confirm.
func (d Dialog) WithInitialFocus() Dialog {
	if d.ConfirmWord != "" && d.focus == len(d.Fields) && !d.Reason.Required {
		d.focus = len(d.prompts())
	}
	return d
}

// LoadLines returns the command that runs the dialog's Plan or More, or nil if it has neither.
func (d Dialog) LoadLines(toMsg func([]string, error) tea.Msg) tea.Cmd {
	fetch := d.Plan
	if fetch == nil {
		fetch = d.More
	}
	if fetch == nil {
		return nil
	}
	return func() tea.Msg {
		ctx, stop := d.Task.context(ReadTimeout)
		defer stop()
		return toMsg(fetch(ctx))
	}
}

// WithLines returns d with the result of its Plan or More.
func (d Dialog) WithLines(lines []string) Dialog {
	if d.Plan != nil {
		d.Lines, d.Plan, d.warning = slices.Concat(lines, d.Lines), nil, ""
	} else {
		d.Lines = slices.Concat(d.Lines, lines)
	}
	return d
}

// WithoutWarning returns d without its explanation of why it was not confirmed.
func (d Dialog) WithoutWarning() Dialog {
	d.warning = ""
	return d
}

// focusedText returns the text of the focused prompt, or nil for the y/n prompt.
func (d *Dialog) focusedText() *string {
	switch {
	case d.focus < len(d.Fields):
		return &d.Fields[d.focus].Value
	case d.focus < len(d.prompts()):
		return &d.Reason.Value
	case d.ConfirmWord != "":
		return &d.typedWord
	}
	return nil
}

// Verdict is the state of a dialog after a key.
type Verdict int

const (
	StillOpen Verdict = iota
	Cancelled
	Confirmed
)

// Update handles a key.
func (d Dialog) Update(e Env, msg tea.KeyMsg) (Dialog, Verdict) {
	next, verdict := d.handleKey(e, msg)
	if next.focus != d.focus {
		next.runesAfterCursor = 0
	}
	return next, verdict
}

func (d Dialog) handleKey(e Env, msg tea.KeyMsg) (Dialog, Verdict) {
	d.warning, d.Fields = "", slices.Clone(d.Fields)
	last, text := len(d.prompts()), d.focusedText()
	switch {
	case msg.Type == tea.KeyEsc:
		return d, Cancelled
	case key.Matches(msg, KeyDetails) && d.hasSummary():
		d.showsDetails, d.top = !d.showsDetails, 0
	case msg.Type == tea.KeyPgUp, msg.Type == tea.KeyPgDown:
		lines, _, height := d.layout(e)
		d.top, _ = widget.Scroll(d.top, msg, len(lines), widget.ScrolledHeight(len(lines), height))
	case msg.Type == tea.KeyTab, msg.Type == tea.KeyDown, msg.Type == tea.KeyEnter && d.focus < last:
		d.focus = (d.focus + 1) % (last + 1)
	case msg.Type == tea.KeyShiftTab, msg.Type == tea.KeyUp:
		d.focus = (d.focus + last) % (last + 1)
	case msg.Type == tea.KeyEnter && d.ConfirmWord != "":
		return d.confirm(e)
	case text != nil:
		in := widget.LineInput{Text: *text, RunesAfterCursor: d.runesAfterCursor}.Edit(msg, MaxFieldBytes)
		*text, d.runesAfterCursor = in.Text, in.RunesAfterCursor
	case msg.Paste: // pasted text never confirms or cancels
	case msg.String() == "y":
		return d.confirm(e)
	case msg.Type == tea.KeyEnter, msg.String() == "n", msg.String() == "q":
		return d, Cancelled
	}
	return d, StillOpen
}

func (d Dialog) form(e Env) Form { return Form{Now: e.Now, fields: d.prompts()} }

// confirm accepts the dialog if the relay is connected and the inputs are valid. Otherwise it
// sets a warning and leaves the dialog open.
func (d Dialog) confirm(e Env) (Dialog, Verdict) {
	form, prompts := d.form(e), d.prompts()
	missing := slices.IndexFunc(prompts, func(f Field) bool { return f.Required && form.Value(f.Label) == "" })
	switch {
	case e.Disconnected:
		d.warning = "not connected, so nothing was changed; wait, or press esc"
	case d.Plan != nil:
		d.warning = "there is no plan yet, so nothing was changed; wait, or press esc"
	case missing == len(d.Fields):
		d.focus, d.warning = missing, "enter a reason; it is recorded in the relay log"
	case missing >= 0:
		d.focus, d.warning = missing, prompts[missing].Label+" is required"
	case d.typedWord != d.ConfirmWord:
		d.focus, d.warning = len(prompts), fmt.Sprintf("type %s to confirm, or press esc", d.ConfirmWord)
	case d.Validate != nil:
		if err := d.Validate(form); err != nil {
			d.focus, d.warning = 0, err.Error()
		}
	}
	if d.warning != "" {
		return d, StillOpen
	}
	return d, Confirmed
}

// Submit performs the write of a confirmed dialog. Call it in a command.
func (d Dialog) Submit(e Env) DoneMsg {
	ctx, stop := d.Task.context(cmp.Or(d.Timeout, WriteTimeout))
	defer stop()
	form := d.form(e)
	r, err := d.Apply(ctx, admin.Action{Actor: e.Actor, Reason: form.Value(d.Reason.Label)}, form)
	if errors.Is(err, context.DeadlineExceeded) {
		err = errors.New("the request timed out and may have been applied; check before you retry")
	}
	if d.TakesAccess { // even a write that failed may have changed some rows
		r.Facts = append(r.Facts, awaitBucket(e, err)...)
	}
	return DoneMsg{Result: r, Err: err}
}

// awaitBucket returns a warning if the changes to access do not reach the bucket soon.
func awaitBucket(e Env, writeErr error) describe.Facts {
	warning := admin.AwaitBucket(context.Background(), e.Service)
	if warning == nil {
		return nil
	}
	uploadExpected := writeErr == nil && e.Status.Offsite != nil
	if errors.Is(warning, admin.ErrBucketUnknown) && !uploadExpected {
		return nil
	}
	return describe.Facts{{Label: "warning", Value: warning.Error(), Severity: health.Warning}}
}
