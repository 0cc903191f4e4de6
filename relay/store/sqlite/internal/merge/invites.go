package merge

// settleInvites keeps or closes the open invites. It must follow every step that can add a loss.
func (m *merger) settleInvites() (err error) {
	keep := len(m.result.Losses) == 0 && m.opts.KeepsInvites != nil && m.opts.KeepsInvites(m.result)
	m.result.Invites, err = m.record.SettleInvites(keep)
	return err
}
