package sqlite

import (
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
)

var _ store.PolicyTx = (*tx)(nil)

const policyColumns = "kind, subject, value, changed_at"

// AccessPolicy is a store.Policy in an Access record.
type AccessPolicy struct {
	Kind      string    `json:"kind"`
	Subject   string    `json:"subject"`
	Value     string    `json:"value,omitempty"` // JSON; empty if the policy was removed
	ChangedAt time.Time `json:"changed_at"`
}

func policyOf(r row) store.Policy {
	return store.Policy{Kind: r.text(0), Subject: r.text(1), Value: []byte(r.text(2)), ChangedAt: r.time(3)}
}

// hasPolicies is false for a file of an older schema.
func (r reader) hasPolicies() bool { return r.c.schema == 0 || r.c.schema >= 8 }

func (r reader) Policy(kind, subject string) (p store.Policy, err error) {
	if !r.hasPolicies() {
		return p, store.ErrNotFound
	}
	ok, err := r.c.one(func(row row) { p = policyOf(row) },
		"SELECT "+policyColumns+" FROM policies WHERE subject = ? AND kind = ? AND value IS NOT NULL", subject, kind)
	return p, found(ok, err)
}

func (r reader) Policies(kind, after string, each func(store.Policy) bool) error {
	if !r.hasPolicies() {
		return nil
	}
	return r.list(func(row row) bool { return each(policyOf(row)) }, span{
		"SELECT " + policyColumns + " FROM policies INDEXED BY policies_kind WHERE kind = ? AND subject > ? AND value IS NOT NULL ORDER BY subject",
		[]any{kind, after},
	})
}

func (r reader) PoliciesOf(subject string) (list []store.Policy, err error) {
	if !r.hasPolicies() {
		return nil, nil
	}
	err = r.c.query(func(row row) error { list = append(list, policyOf(row)); return nil },
		"SELECT "+policyColumns+" FROM policies WHERE subject = ? AND value IS NOT NULL ORDER BY kind", subject)
	return list, err
}

const insertPolicy = "INSERT INTO policies (" + policyColumns + ") VALUES (?, ?, ?, ?) ON CONFLICT DO UPDATE SET value = excluded.value, "

func (t *tx) SetPolicy(p store.Policy) error {
	_, err := t.c.exec(insertPolicy+"changed_at = max(excluded.changed_at, changed_at + 1)",
		p.Kind, p.Subject, optional(string(p.Value)), p.ChangedAt)
	return err
}

// policies keeps the newest change of each policy. In a tie the later source wins.
func (c *carry) policies() error {
	for _, a := range c.sources() {
		for _, p := range a.Policies {
			if _, err := c.t.c.exec(insertPolicy+"changed_at = excluded.changed_at WHERE excluded.changed_at >= changed_at",
				p.Kind, p.Subject, optional(p.Value), p.ChangedAt); err != nil {
				return err
			}
		}
	}
	return nil
}

// lacksPolicies counts the policies that merging old would change.
func (a Access) lacksPolicies(old Access) (n int) {
	have := make(map[[2]string]AccessPolicy, len(a.Policies))
	for _, p := range a.Policies {
		have[[2]string{p.Kind, p.Subject}] = p
	}
	for _, p := range old.Policies {
		if h := have[[2]string{p.Kind, p.Subject}]; h.Value != p.Value && p.ChangedAt.After(h.ChangedAt) {
			n++
		}
	}
	return n
}
