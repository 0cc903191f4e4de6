package doctor

import (
	"cmp"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
)

// checkMove reports a relay that announces a URL to which this host has not switched.
func (c *checker) checkMove(t *hostdb.Tx) error {
	m, err := hostdb.LoadMove(t)
	if problem, fix := DescribeMove(m, c.relayURL(), c.daemonRunning); problem != "" {
		c.warn("relay-move", problem, fix)
	}
	return err
}

// DescribeMove explains why a host that uses url has not made the move m. It returns "" if m is
// not a move from there.
func DescribeMove(m hostdb.Move, url string, daemonRunning bool) (problem, fix string) {
	if m.From == "" || m.From != url {
		return "", ""
	}
	text := "the relay is moving to " + cmp.Or(m.To, "another URL") + ", but this host still uses " + m.From + ": "
	if m.Problem != "" {
		return text + m.Problem, "the host tries again every minute; if this lasts, report it to the relay's operator"
	}
	return text + "the relay has proved its key there", "if MBX_RELAY_URL is set for the daemon, change it to " + m.To + "; otherwise " + nextSyncFix(daemonRunning)
}
