package sqlite

import (
	"time"

	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
)

// AccessPolicy is a store.Policy in an Access record.
type AccessPolicy struct {
	Kind      string    `json:"kind"`
	Subject   string    `json:"subject"`
	Value     string    `json:"value,omitempty"` // JSON; empty if the policy was removed
	ChangedAt time.Time `json:"changed_at"`
}

// policies keeps the newest change of each policy. In a tie the later source wins.
func (c *carry) policies() error {
	for _, a := range c.sources() {
		for _, p := range a.Policies {
			if err := c.t.Conn.Run(tables.InsertPolicy+"changed_at = excluded.changed_at WHERE excluded.changed_at >= changed_at",
				p.Kind, p.Subject, tables.Optional(p.Value), p.ChangedAt); err != nil {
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
