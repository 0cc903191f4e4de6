package tables

import (
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/state"
)

// PolicyColumns are the columns of the policies table.
const PolicyColumns = "kind, subject, value, changed_at"

func policyOf(r Row) store.Policy {
	return store.Policy{Kind: r.Text(0), Subject: r.Text(1), Value: []byte(r.Text(2)), ChangedAt: r.Time(3)}
}

func (r Reader) Policy(kind, subject string) (p store.Policy, err error) {
	if !r.hasSchema(8) {
		return p, store.ErrNotFound
	}
	return r.Conn.findOne(policyOf,
		"SELECT "+PolicyColumns+" FROM policies WHERE subject = ? AND kind = ? AND value IS NOT NULL", subject, kind)
}

func (r Reader) Policies(kind, after string, each func(store.Policy) bool) error {
	if !r.hasSchema(8) {
		return nil
	}
	return r.scanRanges(func(row Row) bool { return each(policyOf(row)) }, indexRange{
		"SELECT " + PolicyColumns + " FROM policies INDEXED BY policies_kind WHERE kind = ? AND subject > ? AND value IS NOT NULL ORDER BY subject",
		[]any{kind, after},
	})
}

func (r Reader) PoliciesOf(subject string) ([]store.Policy, error) {
	if !r.hasSchema(8) {
		return nil, nil
	}
	return r.Conn.Collect(policyOf,
		"SELECT "+PolicyColumns+" FROM policies WHERE subject = ? AND value IS NOT NULL ORDER BY kind", subject)
}

// InsertPolicy starts an upsert of a policy. The caller appends the assignment of changed_at.
const InsertPolicy = "INSERT INTO policies (" + PolicyColumns + ") VALUES (?, ?, ?, ?) ON CONFLICT (subject, kind) DO UPDATE SET value = excluded.value, "

func (t *Tx) SetPolicy(p store.Policy) error {
	return t.Conn.Run(InsertPolicy+"changed_at = "+sqlMax("excluded.changed_at", "policies.changed_at + 1"),
		p.Kind, p.Subject, Optional(string(p.Value)), p.ChangedAt)
}

// PruneWithheld deletes the [state.PolicyWithheld] rows that last changed before the given time.
func (t *Tx) PruneWithheld(before time.Time) error {
	// The range covers the prefix, because "!" follows the space.
	return t.Conn.Run("DELETE FROM policies WHERE subject > ? AND subject < ? AND kind = ? AND changed_at < ?",
		store.WithheldPrefix, strings.TrimSpace(store.WithheldPrefix)+"!", state.PolicyWithheld, before)
}
