package merge

import (
	"errors"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/dbfile"
)

// stale takes out of the backup what no copy has. One that was not made by Copy, such
// as the store that an earlier restore kept, says of alerts that they are to be sent
// which were sent since, and has evidence that was delivered.
func (c *carry) stale() error {
	if err := c.t.Erasing(func() error { return c.t.Conn.Run("DELETE FROM alerts") }); err != nil {
		return err
	}
	if _, err := c.t.DropDeliveries("state NOT IN " + dbfile.KeptDeliveryStates); err != nil {
		return err
	}
	_, err := c.t.DropEvidenceWhere("state = 'delivered'")
	return err
}

// alerts takes over those that nobody has made deliveries of.
func (c *carry) alerts() error {
	return c.from.Conn.Query(func(r tables.Row) error {
		c.done.Alerts++
		return c.t.AddAlert(tables.AlertOf(r))
	}, "SELECT "+tables.AlertColumns+" FROM alerts ORDER BY id")
}

// deliveries takes over what became of each alert: the replaced store's word is the
// newer one. When that store went on from the backup, what it no longer has was
// settled since.
func (c *carry) deliveries() error {
	if c.supersedes("deliveries") {
		mine, err := tables.Collect(c.t.Conn, tables.TextOf, "SELECT id FROM deliveries")
		if err != nil {
			return err
		}
		for _, id := range mine {
			there, err := c.from.Conn.Exists("SELECT 1 FROM deliveries WHERE id = ?", id)
			if err == nil && !there {
				_, err = c.t.DropDeliveries("id = ?", id)
			}
			if err != nil {
				return err
			}
		}
	}
	return c.from.Conn.Query(func(r tables.Row) error {
		d := tables.DeliveryOf(r)
		was, err := c.t.Delivery(d.ID)
		if err == nil && was == d {
			return nil
		}
		if err != nil && !errors.Is(err, store.ErrNotFound) {
			return err
		}
		c.done.Deliveries++
		return c.t.PutDelivery(d)
	}, "SELECT "+tables.DeliveryColumns+" FROM deliveries")
}
