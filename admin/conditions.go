package admin

import (
	"context"
	"time"

	"github.com/agentmbx/agentmbx/admin/health"
)

// ConditionReader has the reads that concern conditions.
type ConditionReader interface {
	// Conditions returns Status.Conditions. Unlike Status, it works while the store fails or
	// hangs, and then returns what this process knows.
	Conditions(ctx context.Context) ([]Condition, error)
}

// ConditionWriter has the writes that concern conditions.
type ConditionWriter interface {
	// Acknowledge ends a condition and returns it. It returns errkind.ErrNotFound if the condition is
	// not active, and errkind.ErrRefused if it ends by itself. It also resolves the alerts that are still
	// open for a condition that is no longer active.
	Acknowledge(ctx context.Context, a AcknowledgeAction) (AcknowledgeResult, error)
}

// Condition is something that is wrong with a relay, or that waits for its operator.
type Condition struct {
	ID       string          `json:"id"` // stable; the runbook lists them all
	Severity health.Severity `json:"severity"`
	Subject  string          `json:"subject,omitempty"` // such as a route, a job or a setting
	Since    time.Time       `json:"since,omitzero"`
	Cause    string          `json:"cause"`
	Next     string          `json:"next"` // what the operator should do
	// Replica names the replica that has it. It is "" on SQLite, and for a condition of the store.
	Replica string `json:"replica,omitempty"`
	// Text describes it in one line, as in Status.Problems.
	Text string `json:"text"`
}

// SameAs reports whether two conditions have the same ID, subject and replica.
func (c Condition) SameAs(other Condition) bool {
	return c.ID == other.ID && c.Subject == other.Subject && c.Replica == other.Replica
}

// NotResponding returns the condition of a relay that does not respond on its admin socket.
func NotResponding() Condition { return NewCondition(health.SocketSilent.If(true)) }

// NewCondition returns c as the API reports it.
func NewCondition(c health.Condition) Condition {
	return Condition{ID: c.ID, Severity: c.Severity, Subject: c.Subject, Since: c.Since, Cause: c.Cause, Next: c.Next, Text: c.Text()}
}

// ProblemsOf returns the text of each condition that makes a relay unhealthy.
func ProblemsOf(list []Condition) []string {
	problems := []string{}
	for _, c := range list {
		if c.Severity != health.Notice {
			problems = append(problems, c.Text)
		}
	}
	return problems
}

// AcknowledgeAction names the condition to acknowledge.
type AcknowledgeAction struct {
	Action
	ID     string `json:"id"`
	DryRun bool   `json:"dry_run,omitempty"`
}

// AcknowledgeResult holds the condition as it was before the action.
type AcknowledgeResult struct {
	Condition Condition `json:"condition"`
	DryRun    bool      `json:"dry_run,omitempty"`
}

func (readOnly) Acknowledge(context.Context, AcknowledgeAction) (AcknowledgeResult, error) {
	return AcknowledgeResult{}, refuseWrite("acknowledge a condition")
}
