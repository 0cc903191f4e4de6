package doctor

import (
	"cmp"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
)

// checkMove reports a relay that announces a URL to which this host has not switched.
func (c *checker) checkMove(t *hostdb.Tx) error {
	m, err := hostdb.LoadMove(t)
	if err != nil || m.From == "" || m.From != c.relayURL() {
		return err
	}
	text := "the relay is moving to " + cmp.Or(m.To, "another URL") + ", but this host still uses " + m.From + ": "
	if m.Problem != "" {
		c.warn("relay-move", text+m.Problem, "the host tries again every minute; if this lasts, report it to the relay's operator")
	} else {
		c.warn("relay-move", text+"the relay has proved its key there", "if MBX_RELAY_URL is set for the daemon, change it to "+m.To+"; otherwise "+c.nextSyncFix())
	}
	return nil
}
