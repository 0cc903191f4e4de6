package doctor

import "github.com/agentmbx/agentmbx/relay/host/internal/hostdb"

// Texts that explain a cloned home to its owner.
const (
	CloneProblem = "another copy of this home is fetching its mail from the relay, so some mail never arrives here"
	CloneFix     = "keep one copy: on the other machine, stop the daemon, read its mail and move its home away; " +
		"then run agentmbx rotate-key on the one that you keep, which locks other copies out of the relay; " + ifRestored

	ifRestored = "if there is no other copy, because this home was restored from a backup, run: agentmbx doctor --clear-clone"
)

// checkClone reports mail that was fetched with this host's key, but not by this home.
func (c *checker) checkClone(t *hostdb.Tx) error {
	f, err := hostdb.LoadFetched(t)
	switch {
	case err != nil || c.keys == nil || f.HostKey != c.keys.Key.Public().String():
	case f.Cloned:
		c.fail("clone", CloneProblem+" (last noticed "+c.timeAgo(f.GapAt)+")", CloneFix)
	case f.HasRecentGap(t.Now):
		c.warn("clone", "this home lacks mail that was fetched with its key: it was restored from a backup, or another copy is in use (noticed "+c.timeAgo(f.GapAt)+")", CloneFix)
	}
	return err
}
