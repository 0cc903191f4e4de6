package merge

import (
	"encoding/json"
	"fmt"
	"slices"

	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/rekey"
)

// rebindBackup binds a backup from before a rekey to the current key. It comes before the
// merge, so that a notice has the same bytes in both stores.
func (m *merger) rebindBackup() error {
	in, err := m.tx.Info()
	if err != nil || m.opts.Key.IsZero() || m.opts.Key.Public() == in.RelayKey {
		return err
	}
	m.backupKey = in.RelayKey
	var receipt rekey.Receipt
	if err := rekey.Bind(m.tx, in.RelayKey, m.opts.Key, &receipt); err != nil {
		return fmt.Errorf("bind the backup to the current key: %w", err)
	}
	m.addWarning("the backup predates a rekey: it was bound to %s and is now bound to the current key, %s; %d expiry notices were signed again",
		in.RelayKey.Fingerprint(), m.opts.Key.Public().Fingerprint(), receipt.Notices)
	return nil
}

// logMissingRekeys logs the rekeys that the merged log lacks, so that the restored store
// still recognises its older backups.
func (m *merger) logMissingRekeys() error {
	in, err := m.tx.Info()
	if err != nil {
		return err
	}
	var former []string
	if !m.backupKey.IsZero() {
		former = append(former, m.backupKey.Fingerprint())
	}
	for _, a := range m.records {
		former = append(former, a.FormerKeys...)
	}
	known, err := rekey.FormerKeys(m.tx.Reader, in.RelayKey)
	if err != nil {
		return err
	}
	for _, from := range former {
		if slices.Contains(known, from) || from == in.RelayKey.Fingerprint() {
			continue
		}
		known = append(known, from)
		receipt, err := json.Marshal(rekey.Receipt{V: 1, Type: "relay-rekey", At: m.opts.At, Actor: "restore", Reason: "an earlier rekey whose log entry was lost",
			From: from, To: in.RelayKey.Fingerprint(), ToKey: in.RelayKey.String(), FromEpoch: in.Epoch, Epoch: m.opts.Epoch})
		if err != nil {
			return err
		}
		if err := m.tx.AppendLog(m.opts.At, "rekey", receipt); err != nil {
			return err
		}
	}
	return nil
}
