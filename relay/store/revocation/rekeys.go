package revocation

import (
	"encoding/json"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Rekey describes a change of the relay key. It is stored in the relay log under "rekey".
type Rekey struct {
	V         int       `json:"v"`    // 1
	Type      string    `json:"type"` // "relay-rekey"
	At        time.Time `json:"at"`
	Actor     string    `json:"actor"`
	Reason    string    `json:"reason,omitempty"`
	From      string    `json:"from"` // fingerprints
	To        string    `json:"to"`
	ToKey     string    `json:"relay_pubkey"`
	FromEpoch string    `json:"from_epoch"`
	Epoch     string    `json:"epoch"`
	// Notices counts the waiting expiry notices that were signed again with the new key.
	// NoticesLeft counts unreadable ones, which are left unchanged and which their hosts
	// will quarantine.
	Notices     int64 `json:"notices_signed_again"`
	NoticesLeft int64 `json:"notices_left,omitempty"`
}

// FormerKeys returns the fingerprints of the relay keys that a store had before key,
// according to its log.
func FormerKeys(r tables.Reader, key wire.PublicKey) ([]string, error) {
	receipts, err := r.Conn.Collect(tables.TextOf, "SELECT receipt FROM ops WHERE op = 'rekey'")
	return FormerKeysIn(receipts, key), err
}

// FormerKeysIn returns the sorted fingerprints that the logged rekeys replaced, or none
// if no rekey led to key: the log is then another relay's.
func FormerKeysIn(receipts []string, key wire.PublicKey) (list []string) {
	ledToKey := false
	for _, receipt := range receipts {
		var result Rekey
		if json.Unmarshal([]byte(receipt), &result) == nil && result.From != "" {
			list, ledToKey = append(list, result.From), ledToKey || result.ToKey == key.String()
		}
	}
	if !ledToKey {
		return nil
	}
	slices.Sort(list)
	return slices.Compact(list)
}

// logMissingRekeys logs the rekeys that the merged log lacks, so that the restored store
// still recognises its older backups.
func (m *Merger) logMissingRekeys() error {
	in, err := m.Tx.Info()
	if err != nil {
		return err
	}
	var former []string
	if !m.BackupKey.IsZero() {
		former = append(former, m.BackupKey.Fingerprint())
	}
	for _, rec := range m.Records {
		former = append(former, rec.FormerKeys...)
	}
	known, err := FormerKeys(m.Tx.Reader, in.RelayKey)
	if err != nil {
		return err
	}
	for _, from := range former {
		if slices.Contains(known, from) || from == in.RelayKey.Fingerprint() {
			continue
		}
		known = append(known, from)
		receipt, err := json.Marshal(Rekey{V: 1, Type: "relay-rekey", At: m.At, Actor: "restore", Reason: "an earlier rekey whose log entry was lost",
			From: from, To: in.RelayKey.Fingerprint(), ToKey: in.RelayKey.String(), FromEpoch: in.Epoch, Epoch: m.Epoch})
		if err != nil {
			return err
		}
		if err := m.Tx.AppendLog(m.At, "rekey", receipt); err != nil {
			return err
		}
	}
	return nil
}
