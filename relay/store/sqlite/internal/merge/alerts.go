package merge

import (
	"errors"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/dbfile"
)

// dropStaleRows removes the rows that Copy would have omitted. A backup that Copy did not
// make, such as the store that an earlier restore set aside, can contain pending alerts
// that have since been sent, and delivered evidence.
func (m *merger) dropStaleRows() error {
	if err := m.tx.Erasing(func() error { return m.tx.Conn.Run("DELETE FROM alerts") }); err != nil {
		return err
	}
	if _, err := m.tx.DropDeliveries("state NOT IN " + dbfile.KeptDeliveryStates); err != nil {
		return err
	}
	_, err := m.tx.DropEvidenceWhere("state = 'delivered'")
	return err
}

// mergeAlerts copies the alerts that have not been routed to deliveries yet.
func (m *merger) mergeAlerts() error {
	return m.replaced.Conn.Query(func(r tables.Row) error {
		m.result.Alerts++
		return m.tx.AddAlert(tables.AlertOf(r))
	}, "SELECT "+tables.AlertColumns+" FROM alerts ORDER BY id")
}

// mergeDeliveries copies the alert deliveries of the replaced store, whose state is the
// newer. If that store descends from the backup, deliveries that it lacks have since been
// settled, and are dropped.
func (m *merger) mergeDeliveries() error {
	if m.replacedSupersedes("deliveries") {
		inBackup, err := m.tx.Conn.Collect(tables.TextOf, "SELECT id FROM deliveries")
		if err != nil {
			return err
		}
		for _, id := range inBackup {
			inReplaced, err := m.replaced.Conn.Exists("SELECT 1 FROM deliveries WHERE id = ?", id)
			if err == nil && !inReplaced {
				_, err = m.tx.DropDeliveries("id = ?", id)
			}
			if err != nil {
				return err
			}
		}
	}
	return m.replaced.Conn.Query(func(r tables.Row) error {
		d := tables.DeliveryOf(r)
		was, err := m.tx.Delivery(d.ID)
		if err == nil && was == d {
			return nil
		}
		if err != nil && !errors.Is(err, store.ErrNotFound) {
			return err
		}
		m.result.Deliveries++
		return m.tx.PutDelivery(d)
	}, "SELECT "+tables.DeliveryColumns+" FROM deliveries")
}
