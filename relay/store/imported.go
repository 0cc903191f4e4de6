package store

import "time"

// Imported describes the import of a TypeScript relay's store. It is stored in the relay log under "import".
type Imported struct {
	V           int       `json:"v"`    // 1
	Type        string    `json:"type"` // "relay-import"
	At          time.Time `json:"at"`
	Actor       string    `json:"actor"`
	Source      string    `json:"source"`
	Schema      int       `json:"source_schema"`
	RelayKey    string    `json:"relay_pubkey"`
	Fingerprint string    `json:"relay_fingerprint"`
	Epoch       string    `json:"epoch"` // always new
	SourceEpoch string    `json:"from_epoch"`
	// LastSign is the source's last heartbeat, or zero if it had none.
	LastSign      time.Time `json:"last_sign,omitzero"`
	Enrolments    int64     `json:"enrolments"`
	Revoked       int64     `json:"revoked"` // how many of the enrolments are revoked
	SenderLists   int64     `json:"sender_lists"`
	EncAds        int64     `json:"enc_ads"`            // v1
	EncAdRecords  int64     `json:"enc_ad_records"`     // v2
	Unsigned      int64     `json:"unsigned,omitempty"` // v1 and v2 keys skipped because their hosts did not sign them
	Items         int64     `json:"items"`
	ItemBytes     int64     `json:"item_bytes"`
	Dedup         int64     `json:"dedup"`
	DedupAdded    int64     `json:"dedup_added"` // rows added for queued items that had none
	Queues        int64     `json:"queues"`
	Acked         int64     `json:"acked"`
	LogLines      int64     `json:"log_lines"`
	RestoredPaths int64     `json:"restored_paths"`
	Warnings      []string  `json:"warnings,omitempty"`
}
