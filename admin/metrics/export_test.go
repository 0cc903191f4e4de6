package metrics

import "time"

// SetStatusTimeout sets how long a scrape waits for the status. Call it before the first scrape.
func (m *Metrics) SetStatusTimeout(d time.Duration) { m.statusWait = d }
