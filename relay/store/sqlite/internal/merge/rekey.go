package merge

import (
	"encoding/json"
	"fmt"
	"slices"

	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/rekey"
)

// rekey binds a backup from before a rekey to the current key. It comes before the
// merge, so that a notice has the same bytes in both stores.
func (c *carry) rekey() error {
	in, err := c.t.Info()
	if err != nil || c.r.Key.IsZero() || c.r.Key.Public() == in.RelayKey {
		return err
	}
	c.boundFrom = in.RelayKey
	var did rekey.Receipt
	if err := rekey.Bind(c.t, in.RelayKey, c.r.Key, &did); err != nil {
		return fmt.Errorf("bind the backup to the current key: %w", err)
	}
	c.warn("the backup predates a rekey: it was bound to %s and is now bound to the current key, %s; %d expiry notices were signed again",
		in.RelayKey.Fingerprint(), c.r.Key.Public().Fingerprint(), did.Notices)
	return nil
}

// formerKeys logs the rekeys that the merged log lacks, so that the restored store
// still recognises its older backups.
func (c *carry) formerKeys() error {
	in, err := c.t.Info()
	if err != nil {
		return err
	}
	var former []string
	if !c.boundFrom.IsZero() {
		former = append(former, c.boundFrom.Fingerprint())
	}
	for _, a := range c.records {
		former = append(former, a.FormerKeys...)
	}
	known, err := rekey.FormerKeys(c.t.Reader, in.RelayKey)
	if err != nil {
		return err
	}
	for _, from := range former {
		if slices.Contains(known, from) || from == in.RelayKey.Fingerprint() {
			continue
		}
		known = append(known, from)
		receipt, err := json.Marshal(rekey.Receipt{V: 1, Type: "relay-rekey", At: c.r.At, Actor: "restore", Reason: "an earlier rekey whose log entry was lost",
			From: from, To: in.RelayKey.Fingerprint(), ToKey: in.RelayKey.String(), FromEpoch: in.Epoch, Epoch: c.r.Epoch})
		if err != nil {
			return err
		}
		if err := c.t.AppendLog(c.r.At, "rekey", receipt); err != nil {
			return err
		}
	}
	return nil
}
