package merge

import (
	"errors"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/dbfile"
)

// dropStaleRows takes out of the backup what no copy has. One that was not made by Copy, such
// as the store that an earlier restore kept, says of alerts that they are to be sent
// which were sent since, and has evidence that was delivered.
func (c *merger) dropStaleRows() error {
	if err := c.tx.Erasing(func() error { return c.tx.Conn.Run("DELETE FROM alerts") }); err != nil {
		return err
	}
	if _, err := c.tx.DropDeliveries("state NOT IN " + dbfile.KeptDeliveryStates); err != nil {
		return err
	}
	_, err := c.tx.DropEvidenceWhere("state = 'delivered'")
	return err
}

// mergeAlerts takes over those that nobody has made deliveries of.
func (c *merger) mergeAlerts() error {
	return c.replaced.Conn.Query(func(r tables.Row) error {
		c.result.Alerts++
		return c.tx.AddAlert(tables.AlertOf(r))
	}, "SELECT "+tables.AlertColumns+" FROM alerts ORDER BY id")
}

// mergeDeliveries takes over what became of each alert: the replaced store's word is the
// newer one. When that store went on from the backup, what it no longer has was
// settled since.
func (c *merger) mergeDeliveries() error {
	if c.replacedSupersedes("deliveries") {
		inBackup, err := tables.Collect(c.tx.Conn, tables.TextOf, "SELECT id FROM deliveries")
		if err != nil {
			return err
		}
		for _, id := range inBackup {
			inReplaced, err := c.replaced.Conn.Exists("SELECT 1 FROM deliveries WHERE id = ?", id)
			if err == nil && !inReplaced {
				_, err = c.tx.DropDeliveries("id = ?", id)
			}
			if err != nil {
				return err
			}
		}
	}
	return c.replaced.Conn.Query(func(r tables.Row) error {
		d := tables.DeliveryOf(r)
		was, err := c.tx.Delivery(d.ID)
		if err == nil && was == d {
			return nil
		}
		if err != nil && !errors.Is(err, store.ErrNotFound) {
			return err
		}
		c.result.Deliveries++
		return c.tx.PutDelivery(d)
	}, "SELECT "+tables.DeliveryColumns+" FROM deliveries")
}
