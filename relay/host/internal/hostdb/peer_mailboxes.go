package hostdb

// IsKnownPeerMailbox reports whether a current peer has sent a receipt or a message from a mailbox
// with this name. A mistyped name can cause a receipt with the note newMailboxNote, and the ack and
// reply of a stop, so those do not count. A real reply comes with a receipt.
func IsKnownPeerMailbox(t *Tx, name, newMailboxNote string) (bool, error) {
	return t.Exists(`SELECT 1 FROM confirmations c CROSS JOIN peers p ON p.fold = c.fold
			WHERE instr(c.recipient, ?1) = 1 AND c.note <> ?2 AND c.did <> ?3
		UNION ALL
		SELECT 1 FROM messages m CROSS JOIN peers p ON p.fold = m.origin WHERE instr(m.sender, ?1) = 1 AND m.kind <> 'reply'`,
		name+"@", newMailboxNote, StoppedBySender)
}
