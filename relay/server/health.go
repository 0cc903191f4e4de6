package server

import (
	"errors"
	"net/http"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// healthz reports that the process is up. It does not depend on the database, which a
// restart of the relay would not repair.
func (c *call) healthz() error {
	c.answer(http.StatusOK, []byte(`{"ok":true}`))
	return nil
}

// readyz reports whether the store accepts writes; see [relay.Relay.Fresh]. A nearly full
// disk is listed but leaves the relay ready, because pulls and acks free space.
func (c *call) readyz() error {
	problems, ready := c.readiness()
	status, ok := http.StatusOK, "true"
	if !ready {
		status, ok = http.StatusServiceUnavailable, "false"
	}
	b := append([]byte(nil), `{"ok":`+ok+`,"problems":[`...)
	for i, p := range problems {
		if i > 0 {
			b = append(b, ',')
		}
		b = wire.AppendString(b, p)
	}
	c.answer(status, append(b, `]}`...))
	return nil
}

func (c *call) readiness() (problems []string, ready bool) {
	var st relay.Status
	err := c.relay.StoreProblem()
	outage := err != nil
	if !outage { // a query could wait for longer than a health check does
		st, err = c.relay.Status(c.ctx)
	}
	switch {
	case outage || errors.Is(err, store.ErrUnavailable):
		c.logOutage(err)
		return []string{err.Error()}, false
	case err != nil:
		c.log.Warn("not ready", "id", c.id, "err", err)
		problems = append(problems, "the store does not answer")
		if c.relay.Damaged() {
			problems = append(problems, relay.DamageProblem)
		}
	default:
		problems = st.ForAnyone()
	}
	if c.problems != nil {
		problems = append(problems, c.problems(c.ctx)...)
	}
	return problems, err == nil && c.relay.Fresh()
}
