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
