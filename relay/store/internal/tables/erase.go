package tables

import "errors"

// Erasing runs fn with secure_delete, so that SQLite overwrites the rows and pages that it
// frees. Copies of rows that SQLite moved may remain in pages that are still in use. Other
// writes do without it, because every ack would have to write the pages that it frees.
func (t *Tx) Erasing(fn func() error) error {
	if t.Conn.remote != nil {
		return fn()
	}
	err := t.Conn.secureDelete("on")
	if err == nil {
		err = fn()
	}
	return errors.Join(err, t.Conn.secureDelete("off"))
}

// secureDelete sets the pragma, which takes effect when it is prepared. Unlike Exec, it
// also works after a failed statement.
func (c *Conn) secureDelete(state string) error {
	query := "PRAGMA secure_delete = " + state
	if c.Fault != nil {
		if err := c.Fault(query, false); err != nil {
			return c.recordFailure(err)
		}
	}
	s, err := c.local.Prepare(query)
	if err == nil {
		err = s.Close()
	}
	if err == nil && c.Fault != nil {
		err = c.Fault(query, true)
	}
	return c.recordFailure(err)
}
