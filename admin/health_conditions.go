package admin

import (
	"context"
	"time"

	"github.com/agentmbx/agentmbx/admin/health"
)

// Values of Condition.Severity. A relay with only notices is healthy.
const (
	SeverityCritical = string(health.Critical)
	SeverityWarning  = string(health.Warning)
	SeverityNotice   = string(health.Notice)
)

// Condition is something that is wrong with a relay, or that waits for its operator.
type Condition struct {
	ID       string    `json:"id"` // stable; the runbook lists them all
	Severity string    `json:"severity"`
	Subject  string    `json:"subject,omitempty"` // such as a route, a job or a setting
	Since    time.Time `json:"since,omitzero"`
	Cause    string    `json:"cause"`
	Next     string    `json:"next"` // what the operator should do
	// Replica names the replica that has it. It is "" on SQLite, and for a condition of the store.
	Replica string `json:"replica,omitempty"`
	// Text describes it in one line, as in Status.Problems.
	Text string `json:"text"`
}

// SameAs reports whether two conditions have the same ID, subject and replica.
func (c Condition) SameAs(other Condition) bool {
	return c.ID == other.ID && c.Subject == other.Subject && c.Replica == other.Replica
}

// ConditionSeverities returns the severity of every condition, by ID.
func ConditionSeverities() map[string]string {
	all := map[string]string{}
	for _, k := range health.Kinds() {
		all[k.ID] = string(k.Severity)
	}
	return all
}

// NotResponding returns the condition of a relay that does not respond on its admin socket.
func NotResponding() Condition { return newCondition(health.SocketSilent.If(true)) }

// conditionsTimeout is how long Conditions waits for the store.
const conditionsTimeout = 3 * time.Second

// Conditions implements [API].
func (l *Local) Conditions(ctx context.Context) ([]Condition, error) {
	status, err := l.statusCall.Share(ctx, l.log, conditionsTimeout, l.Status)
	if err == nil {
		return append([]Condition{}, status.Conditions...), nil
	}
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	list := l.KnownConditions()
	if !l.monitor.Has(health.StoreFailing) && !l.monitor.Has(health.StatusUnreadable) {
		c := health.StatusUnreadable.Because("", err.Error())
		c.Since = l.now()
		list = append(list, l.exportCondition(c))
	}
	return list, nil
}

// KnownConditions returns this process's conditions as of its last check. It never blocks.
func (l *Local) KnownConditions() []Condition { return l.exportConditions(l.monitor.Active()) }

func (l *Local) exportConditions(list []health.Condition) (exported []Condition) {
	for _, c := range list {
		exported = append(exported, l.exportCondition(c))
	}
	return exported
}

func newCondition(c health.Condition) Condition {
	return Condition{ID: c.ID, Severity: string(c.Severity), Subject: c.Subject, Since: c.Since, Cause: c.Cause, Next: c.Next, Text: c.Text()}
}

func (l *Local) exportCondition(c health.Condition) Condition {
	e := newCondition(c)
	if l.store.IsShared() && !c.Shared {
		e.Replica = l.o.ReplicaName
	}
	return e
}

// ProblemsOf returns the text of each condition that makes a relay unhealthy.
func ProblemsOf(list []Condition) []string {
	problems := []string{}
	for _, c := range list {
		if c.Severity != SeverityNotice {
			problems = append(problems, c.Text)
		}
	}
	return problems
}
