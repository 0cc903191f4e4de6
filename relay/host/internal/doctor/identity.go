package doctor

import "github.com/agentmbx/agentmbx/relay/host/internal/hostdb"

// DescribeLostKey explains a lost key to the owner. It uses no text from the relay.
func DescribeLostKey(l hostdb.LostKey, host string) (problem, fix string) {
	fp := l.Key.Fingerprint()
	replace := "run agentmbx peers remove " + host + " on every peer (unless you have replaced this machine), move this home away, and join again as a new host"
	fix = "if the other copy is yours, use only that one, or restore its keys.json here; otherwise ask the relay's operator to run " +
		"agentmbx relay admin hosts revoke " + l.Key.String() + " --stolen --reason stolen; then " + replace
	switch l.Loss {
	case hostdb.LossRotated:
		return "another copy of this home rotated the key " + fp + " first, and now gets this host's mail", fix
	case hostdb.LossRevoked:
		if l.Hosted { // the relay does not say who revoked a key
			return "this host was replaced or revoked, so the relay refuses its key " + fp + ", even after a new sign-in or a rotation",
				"if a new host has taken the name " + host + ", move this home away, and sign in and join under another name; " +
					"otherwise ask the operator whether this host may return; then " + replace
		}
		return "the relay's operator revoked this host's key " + fp + ", and a rotation does not undo that",
			"ask the operator whether this host may return; then " + replace
	}
	return "the relay no longer accepts this host's key " + fp + " and is too old to say why: another copy of this home may have rotated it first, or the host was revoked",
		fix + "; if the operator has only forgotten this host, run agentmbx doctor --clear-clone"
}

// checkIdentity fails for each key that this home has lost.
func (c *checker) checkIdentity(t *hostdb.Tx) error {
	if c.keys == nil {
		return nil
	}
	keys, err := c.keys.PublicKeys()
	if err != nil {
		return err
	}
	lost, err := hostdb.LostKeys(t, keys, c.relayURL())
	for _, l := range lost {
		if !l.Cleared {
			problem, fix := DescribeLostKey(l, c.config.Host)
			c.fail("identity", problem+" (noticed "+c.timeAgo(l.At)+")", fix)
		}
	}
	return err
}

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
