// Package describe puts the results of the admin API into words, once for the commands and
// the TUI. The commands print a description, and the TUI styles it.
//
// Descriptions contain untrusted text, which the caller must make safe for a terminal. They are
// for people: their wording, labels and order may change in any release.
package describe

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/health"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Fact is one labelled value.
type Fact struct {
	Label, Value string
	Severity     health.Severity // "", health.Warning or health.Critical
}

// Facts is the description of one result.
type Facts []Fact

// Value returns the value with a label, or "-" if there is none.
func (list Facts) Value(label string) string {
	if at := slices.IndexFunc(list, func(f Fact) bool { return f.Label == label }); at >= 0 {
		return list[at].Value
	}
	return "-"
}

// Values returns the value of each label, as for a row of a table.
func (list Facts) Values(labels ...string) (values []string) {
	for _, label := range labels {
		values = append(values, list.Value(label))
	}
	return values
}

// IsCritical reports whether any fact is.
func (list Facts) IsCritical() bool {
	return slices.ContainsFunc(list, func(f Fact) bool { return f.Severity == health.Critical })
}

// adviceLabels belong to the facts that may suggest a command. No user writes their values.
var adviceLabels = []string{"PROBLEM", "WARNING", "approval", "cause", "error", "next", "next step", "notice",
	"problem", "rejected", "restore with", "set-up", "to change it", "to remove", "to restore", "warning"}

// MapAdvice returns a copy of list, with change applied to each value that may suggest a command.
func (list Facts) MapAdvice(change func(string) string) Facts {
	list = slices.Clone(list)
	for i, f := range list {
		if slices.Contains(adviceLabels, f.Label) || f.Value == blockedWithAccount {
			list[i].Value = change(f.Value)
		}
	}
	return list
}

// add appends a fact, unless value is empty.
func (list *Facts) add(label, value string) { list.addAs("", label, value) }

func (list *Facts) addAs(severity health.Severity, label, value string) {
	if value != "" {
		*list = append(*list, Fact{label, value, severity})
	}
}

func warningIf(is bool) health.Severity {
	if is {
		return health.Warning
	}
	return ""
}

func criticalIf(is bool) health.Severity {
	if is {
		return health.Critical
	}
	return ""
}

// Describer describes results as of one moment.
type Describer struct {
	Now time.Time
	// TimeFormat replaces the default of [Describer.Time], for the narrow columns of a table.
	TimeFormat func(time.Time) string
}

// Time formats t with its age, as in "2027-01-05T22:00:00Z (3 hours ago)". The zero time is "-".
func (d Describer) Time(t time.Time) string {
	switch {
	case t.IsZero():
		return "-"
	case d.TimeFormat != nil:
		return d.TimeFormat(t)
	}
	return fmt.Sprintf("%s (%s)", display.Time(t), d.age(t))
}

// age returns "3 hours ago" or "in 13 days".
func (d Describer) age(t time.Time) string { return display.Relative(t, d.Now) }

// timeIfSet is Time, but returns "" for the zero time, so that the fact is omitted.
func (d Describer) timeIfSet(t time.Time) string {
	if t.IsZero() {
		return ""
	}
	return d.Time(t)
}

func join(separator string, parts ...string) string {
	return strings.Join(slices.DeleteFunc(parts, func(s string) bool { return s == "" }), separator)
}

// Input quotes what the operator typed for an error message, truncating a long value. It hides
// a value that may contain a password, token or secret key.
func Input(v string) string {
	switch {
	case v == "":
		return "empty"
	case strings.Contains(v, "@") && !strings.HasPrefix(v, "@"): // a schedule such as @daily is not a secret
		return "refused (not shown, it may hold a password)"
	case strings.Contains(v, admin.TokenPrefix), strings.Contains(v, wire.InvitePrefix), strings.Contains(v, wire.LinkPrefix):
		return "refused (not shown, it may be a token)"
	case strings.Contains(strings.ToUpper(v), "SECRET") || strings.Contains(v, "PRIVATE KEY"): // an age identity or a PEM key
		return "refused (not shown, it may be a secret key)"
	case len(v) > 100:
		return strconv.Quote(v[:100]) + "…"
	}
	return strconv.Quote(v)
}
