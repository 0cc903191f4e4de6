// Package health is the registry of everything that can be wrong with a relay.
//
// A [Kind] declares a condition. A [Registry] holds the conditions that are active in this
// process, and a [Monitor] keeps it current and records its changes. The status, /readyz, the
// metrics, the TUI and the runbook all derive from these. Checks only return conditions: the
// Monitor alone raises and resolves their alerts, and keeps the open ones in a [Ledger].
//
// A condition is either found or reported. A check finds it in the relay's state, and it
// ends when the check no longer finds it. Or an operation reports an error, and the
// condition ends when that operation next succeeds.
package health

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/admin/alert"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/lazyregexp"
)

// Severity says how urgent a condition is.
type Severity string

// Severities. A relay with only notices is healthy.
const (
	Critical Severity = "critical" // hosts are refused, or mail or access control is at risk
	Warning  Severity = "warning"  // mail flows, but something that protects it does not work
	Notice   Severity = "notice"   // the operator has something to do
)

// Kind declares a condition. Only the first four fields are required.
type Kind struct {
	ID       string // stable, because programs and stored log entries use it
	Severity Severity
	Summary  string // safe to show to anyone, so without names, counts or commands
	Next     string // what the operator should do

	Docs    string // a page in the docs folder that explains more
	Ended   string // added to the "resolved" message, if the end of the condition need not be a repair
	Private bool   // /readyz omits it
	// Shared means that every replica finds the same condition, so only the leader records
	// it and alerts.
	Shared bool
	// Finding is set if package relay finds it.
	Finding relay.FindingKind

	// Causes lists the conditions that it can cause. They send no alerts of their own while it
	// lasts, and for quietTime afterwards.
	Causes []*Kind
	// FailsStore means that it can also cause every condition that has FollowsStore.
	FailsStore bool
	// FollowsStore means that a failing, full or damaged store can cause it.
	FollowsStore bool
	// BlocksAlerts means that stored alerts may not be sent while it lasts.
	BlocksAlerts bool
	// Expires ends a reported condition that has not recurred for this long. It is for
	// operations that nothing may try again. Its alert stays open.
	Expires time.Duration

	// HostCaused means that one enrolled host can cause it, so it never stops the heartbeat.
	HostCaused bool

	// Alert is the kind of its alert. The default is "failing" for a critical condition and
	// "degraded" for any other, with the condition's ID at the start of the subject.
	Alert string
	// AlertSubject replaces the condition's subject in an alert that is not of those two kinds.
	AlertSubject string
	// AlertAfter is how long it lasts before it alerts. The default is 10 seconds.
	AlertAfter time.Duration
	// Retried means that its operation runs again by itself, so only a second failure alerts.
	Retried bool
	// NeverAlerts means that it is shown, but raises no alert.
	NeverAlerts bool

	// InStatus means that the status command shows it, although it is only a notice.
	InStatus bool
	// Acknowledge is the warning that the TUI shows before the operator ends it. If it is "", the
	// condition cannot be acknowledged while it is active. Otherwise AcknowledgeHelp names it, and
	// package service registers its acknowledgement.
	Acknowledge string
	// Screen is where the operator can act on it in the TUI, if anywhere.
	Screen Screen
	// Hint says what to do on that screen. The default is Next.
	Hint string
	// Area is the row of the TUI's recovery panel that shows it, if any.
	Area Area
	// Label describes it in that row, in a few words.
	Label string
}

// Values of Kind.AlertAfter.
const (
	promptly   = 2 * time.Second // for a condition that does not pass by itself
	alertDelay = 10 * time.Second
	afterRetry = 90 * time.Second // for the failure of a call that is repeated within a minute
)

var kinds []*Kind

func declare(k Kind) *Kind {
	if k.Severity == Critical {
		k.Alert = cmp.Or(k.Alert, alert.KindFailing)
	}
	k.Alert, k.AlertAfter = cmp.Or(k.Alert, alert.KindDegraded), cmp.Or(k.AlertAfter, alertDelay)
	kinds = append(kinds, &k)
	return &k
}

// Kinds returns every declared kind, in no particular order.
func Kinds() []*Kind { return slices.Clone(kinds) }

// Lookup returns the kind with an ID, or Unexpected if there is none. Unexpected has no screen,
// area or acknowledgement, so a client shows the unknown condition of a newer relay plainly.
func Lookup(id string) *Kind {
	if i := slices.IndexFunc(kinds, func(k *Kind) bool { return k.ID == id }); i >= 0 {
		return kinds[i]
	}
	return Unexpected
}

// FromFinding returns the condition that package relay has found.
func FromFinding(f relay.Finding) Condition {
	if i := slices.IndexFunc(kinds, func(k *Kind) bool { return k.Finding == f.Kind }); i >= 0 {
		return kinds[i].When(f.Text)
	}
	return Unexpected.When(f.Text)
}

// canCause reports whether a condition of kind k can explain one of another kind.
func (k *Kind) canCause(other *Kind) bool {
	if k.FailsStore && other.FollowsStore {
		return true
	}
	return slices.Contains(k.Causes, other)
}

// Condition is the result of checking for one Kind.
type Condition struct {
	*Kind
	Subject string    // what it is about, if there can be several of its kind
	Cause   string    // what is wrong; "" if the condition is absent
	Since   time.Time // when it began; a check that does not know leaves it zero

	// AlertText replaces the text of the alert, as for a cause that must stay on the machine.
	AlertText string
	// AlertAt delays the alert until that time, if it is later than Kind.AlertAfter allows.
	AlertAt time.Time
	// RepeatAt replaces the daily repeat of the alert: it repeats if the last was earlier.
	RepeatAt time.Time
	// NoAlert means that it neither raises an alert nor keeps one open. For a whole kind, set
	// Kind.NeverAlerts.
	NoAlert bool

	lacksNext bool   // Cause does not say what to do
	ledgerKey string // of the alert that it was read from, whose kind this release may not know
}

// When returns the condition with a cause that includes any advice. It is absent if cause is "".
func (k *Kind) When(cause string) Condition { return Condition{Kind: k, Cause: cause} }

// If returns the condition with its summary as the cause. It is absent unless present is true.
func (k *Kind) If(present bool) Condition {
	if !present {
		return Condition{Kind: k}
	}
	return Condition{Kind: k, Cause: k.Summary, lacksNext: true}
}

// Because returns the condition with a cause made of its summary, the subject and detail.
func (k *Kind) Because(subject, detail string) Condition {
	c := k.If(true)
	for _, part := range []string{subject, detail} {
		if part != "" {
			c.Cause += ": " + part
		}
	}
	c.Subject = subject
	return c
}

// WithNote returns the condition with a clause appended to its text and its alert, unless it is absent.
func (c Condition) WithNote(note string) Condition {
	if !c.Active() || note == "" {
		return c
	}
	c.Cause, c.lacksNext = c.Text()+note, false
	if c.AlertText != "" {
		c.AlertText += note
	}
	return c
}

// Active reports whether the condition is present.
func (c Condition) Active() bool { return c.Cause != "" }

// Text returns the condition as one line for the operator.
func (c Condition) Text() string {
	if c.lacksNext {
		return c.Cause + "; " + c.Next
	}
	return c.Cause
}

// folders matches the folders of an absolute path. One public key in 64 starts with a slash too,
// so the second group matches such a key whole, to keep it.
var folders = lazyregexp.New(`(^|[\s"'(=])(?:(/[A-Za-z0-9+/]{42}=\B)|/(?:[^\s/]+/)*)`)

// ShortText is like Text, but names files without their folders.
func (c Condition) ShortText() string { return folders().ReplaceAllString(c.Text(), "$1$2") }

// Message returns the text of the condition's alert. Alerts leave the machine, so they have no paths.
func (c Condition) Message() string { return cmp.Or(c.AlertText, c.ShortText()) }

func (c Condition) alertSubject() string {
	if c.Alert == alert.KindFailing || c.Alert == alert.KindDegraded {
		return strings.TrimSpace(c.ID + " " + c.Subject)
	}
	return cmp.Or(c.AlertSubject, c.Subject)
}

// HasAlert reports whether an alert with this kind and subject is about the condition. One
// without a subject may cover several of its kind.
func (c Condition) HasAlert(kind, subject string) bool {
	coversSubject := subject == "" || subject == c.alertSubject()
	return kind == c.Alert && coversSubject
}

func (c Condition) alert(at time.Time) store.Alert {
	return store.Alert{At: at, Kind: c.Alert, Subject: c.alertSubject(), Text: c.Message()}
}

// alertKey identifies the condition's alert in a Ledger. Conditions may share one.
func (c Condition) alertKey() string { return c.Alert + " " + c.alertSubject() }

// OnlyActive removes the absent conditions from list.
func OnlyActive(list []Condition) []Condition {
	return slices.DeleteFunc(list, func(c Condition) bool { return !c.Active() })
}
