package merge

import (
	"encoding/json"
	"fmt"
	"slices"

	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/rekey"
)

// rebindBackup binds a backup from before a rekey to the current key. It comes before the
// merge, so that a notice has the same bytes in both stores.
func (c *merger) rebindBackup() error {
	in, err := c.tx.Info()
	if err != nil || c.opts.Key.IsZero() || c.opts.Key.Public() == in.RelayKey {
		return err
	}
	c.backupKey = in.RelayKey
	var receipt rekey.Receipt
	if err := rekey.Bind(c.tx, in.RelayKey, c.opts.Key, &receipt); err != nil {
		return fmt.Errorf("bind the backup to the current key: %w", err)
	}
	c.addWarning("the backup predates a rekey: it was bound to %s and is now bound to the current key, %s; %d expiry notices were signed again",
		in.RelayKey.Fingerprint(), c.opts.Key.Public().Fingerprint(), receipt.Notices)
	return nil
}

// logMissingRekeys logs the rekeys that the merged log lacks, so that the restored store
// still recognises its older backups.
func (c *merger) logMissingRekeys() error {
	in, err := c.tx.Info()
	if err != nil {
		return err
	}
	var former []string
	if !c.backupKey.IsZero() {
		former = append(former, c.backupKey.Fingerprint())
	}
	for _, a := range c.records {
		former = append(former, a.FormerKeys...)
	}
	known, err := rekey.FormerKeys(c.tx.Reader, in.RelayKey)
	if err != nil {
		return err
	}
	for _, from := range former {
		if slices.Contains(known, from) || from == in.RelayKey.Fingerprint() {
			continue
		}
		known = append(known, from)
		receipt, err := json.Marshal(rekey.Receipt{V: 1, Type: "relay-rekey", At: c.opts.At, Actor: "restore", Reason: "an earlier rekey whose log entry was lost",
			From: from, To: in.RelayKey.Fingerprint(), ToKey: in.RelayKey.String(), FromEpoch: in.Epoch, Epoch: c.opts.Epoch})
		if err != nil {
			return err
		}
		if err := c.tx.AppendLog(c.opts.At, "rekey", receipt); err != nil {
			return err
		}
	}
	return nil
}
