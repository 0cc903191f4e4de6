package merge

import (
	"fmt"

	"github.com/agentmbx/agentmbx/relay/store/revocation"
	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/rekey"
	"github.com/agentmbx/agentmbx/relay/util/display"
)

// rebindBackup binds a backup from before a rekey to the current key. It comes before the
// merge, so that a notice has the same bytes in both stores.
func (m *merger) rebindBackup() error {
	in, err := m.tx.Info()
	if err != nil || m.opts.Key.IsZero() || m.opts.Key.Public() == in.RelayKey {
		return err
	}
	m.backupKey = in.RelayKey
	var receipt revocation.Rekey
	if err := rekey.Bind(m.tx, in.RelayKey, m.opts.Key, &receipt); err != nil {
		return fmt.Errorf("bind the backup to the current key: %w", err)
	}
	notices := ""
	if receipt.Notices > 0 {
		notices = fmt.Sprintf("; %s again", display.PluralOf(receipt.Notices, "expiry notice was signed", "expiry notices were signed"))
	}
	m.addWarning("the backup predates a rekey: it was bound to %s and is now bound to the current key, %s%s",
		in.RelayKey.Fingerprint(), m.opts.Key.Public().Fingerprint(), notices)
	return nil
}
