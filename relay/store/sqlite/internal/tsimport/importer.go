package tsimport

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	sqlite3 "modernc.org/sqlite/lib"

	"github.com/agentmbx/agentmbx/relay/internal/sqlitefile"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// importer copies the rows of a TypeScript store into a new store, in one transaction.
type importer struct {
	ctx      context.Context // an importer serves a single call
	source   *tsStore
	tx       *tables.Tx
	result   *store.Imported
	now      time.Time
	step     func(string)
	progress func(done int64)

	rowsRead int64
	names    map[wire.PublicKey]string
	revoked  map[wire.PublicKey]bool
	seqs     map[wire.PublicKey]int64 // each queue's next seq
	acked    map[wire.PublicKey]int64
}

func (i *importer) copyAll(m tsMeta) error {
	i.names, i.revoked = map[wire.PublicKey]string{}, map[wire.PublicKey]bool{}
	i.seqs, i.acked = map[wire.PublicKey]int64{}, map[wire.PublicKey]int64{}
	oldest := i.now
	if err := tables.InOrder(
		func() error { return i.copyEnrolments(&oldest) },
		i.copyEncKeys, i.copyEncAds, i.copySenderLists, i.copySeqs, i.copyAcks, i.copyDedup, i.copyItems, i.addMissingDedup, func() error { return markUnknownOutcomes(i.tx) }, i.copyLog,
	); err != nil {
		return err
	}
	i.step("rows copied")
	if m.expiryFrom.IsZero() { // matches the TypeScript relay's migration to schema 2
		m.expiryFrom = i.now
	}
	for k, v := range map[string]any{"heartbeat": cmp.Or(m.heartbeat, i.now), "expiry_from": m.expiryFrom, "created_at": oldest} {
		if err := i.tx.SetMeta(k, v); err != nil {
			return err
		}
	}
	if len(m.paths) > 0 {
		if err := i.tx.SetJSON(state.RestoredPaths, m.paths); err != nil {
			return err
		}
	}
	return i.tx.SetJSON(state.JobRequest+"backup", "an import")
}

// copyTable copies the rows of a table. It reports a constraint violation in the new store
// as an invalid source row.
func (i *importer) copyTable(table string, n *int64, copy func(r *tsRow) error) error {
	return i.source.eachRow(i.ctx, table, func(r *tsRow) error {
		if i.rowsRead++; i.rowsRead%1000 == 0 {
			i.progress(i.rowsRead)
		}
		err := copy(r)
		if r.err != nil {
			return r.err
		}
		switch {
		case err == errSkipRow:
			return nil
		case sqlitefile.Code(err) == sqlite3.SQLITE_CONSTRAINT:
			return r.reject("the row", "duplicates another row or violates a constraint")
		}
		*n++
		return err
	})
}

func (i *importer) copyEnrolments(oldest *time.Time) error {
	err := i.copyTable("enrolments", &i.result.Enrolments, func(r *tsRow) error {
		e := store.Enrolment{Key: r.keyColumn("host_pubkey"), Name: r.textColumn("host_name"), OwnerFP: r.textColumn("owner_fp"), Account: r.labelColumn("account"),
			Org: r.labelColumn("org"), AuthorizedBy: r.labelColumn("authorized_by"), EnrolledAt: r.timeColumn("enrolled_at"), RevokedAt: r.optionalTime("revoked_at")}
		if !wire.ValidHostName(e.Name) {
			_ = r.reject("host_name", "not a valid host name")
		}
		if !wire.ValidOwnerFP(e.OwnerFP) {
			_ = r.reject("owner_fp", "not a valid owner fingerprint")
		}
		if r.err != nil {
			return r.err
		}
		i.names[e.Key] = e.Name
		if e.EnrolledAt.Before(*oldest) {
			*oldest = e.EnrolledAt
		}
		if !e.Live() {
			i.result.Revoked++
			i.revoked[e.Key] = true
		}
		return i.tx.WriteEnrolment(e, "")
	})
	if err != nil {
		return err
	}
	return i.tx.Conn.Run("UPDATE totals SET value = ? WHERE name = ?", i.result.Enrolments-i.result.Revoked, tables.TotalEnrolments)
}

// copyEncKeys copies the v1 encryption keys. It skips any that its host did not sign,
// because it would make backups fail verification. Hosts publish their keys again.
func (i *importer) copyEncKeys() error {
	return i.copyTable("enc_ads", &i.result.EncAds, func(r *tsRow) error {
		host, name := r.keyColumn("host_pubkey"), r.optionalText("host_name")
		if name == "" {
			name = i.names[host]
		}
		k := store.EncKey{EncPub: r.textColumn("enc_pub"), Sig: r.signatureColumn("sig"), At: r.timeColumn("at")}
		pub, err := wire.ParseEncPublicKey(k.EncPub)
		if err != nil {
			_ = r.reject("enc_pub", "not a key: expected 44 characters of base64")
		}
		if name != "" && !wire.ValidHostName(name) {
			_ = r.reject("host_name", "not a valid host name")
		}
		if r.err == nil && !host.Verify(wire.EncKeyV1Payload(name, pub), k.Sig) {
			return i.skipUnsigned()
		}
		if r.err != nil {
			return r.err
		}
		return i.tx.PutEncKey(host, name, k)
	})
}

func (i *importer) copyEncAds() error {
	return i.copyTable("enc_ad_records", &i.result.EncAdRecords, func(r *tsRow) error {
		host, ad := r.keyColumn("host_pubkey"), store.EncAd{Record: r.jsonColumn("record"), Sig: r.signatureColumn("sig"), At: r.timeColumn("at")}
		if r.err != nil {
			return r.err
		}
		var claims struct {
			Host string `json:"host"`
			IAT  string `json:"iat"`
		}
		err := wire.Decode(ad.Record, &claims)
		iat, bad := wire.ParseTime(claims.IAT)
		if err == nil && bad == nil { // verify as of its issue time, since it may have expired
			_, err = wire.ParseEncAd(ad.Record, ad.Sig, claims.Host, host, iat)
		}
		if err != nil || bad != nil {
			return i.skipUnsigned()
		}
		return i.tx.PutEncAd(host, ad)
	})
}

// errSkipRow skips a row without failing the import.
var errSkipRow = errors.New("row skipped")

func (i *importer) skipUnsigned() error {
	i.result.Unsigned++
	return errSkipRow
}

// copySenderLists copies the sender lists. It takes the keys from the senders column, which
// a rotation may have updated since the record was signed. A list that a rotation moved is
// signed by its host's former key.
func (i *importer) copySenderLists() error {
	return i.copyTable("sender_lists", &i.result.SenderLists, func(r *tsRow) error {
		l := store.SenderList{Target: r.keyColumn("target_pubkey"), IAT: r.timeColumn("iat"), Record: r.jsonColumn("record"), Sig: r.signatureColumn("sig")}
		raw := r.jsonColumn("senders")
		var texts []string
		malformed := r.err == nil && json.Unmarshal(raw, &texts) != nil
		if malformed || texts == nil {
			_ = r.reject("senders", "expected a JSON array of keys")
		}
		if len(texts) > wire.MaxSenders {
			_ = r.reject("senders", fmt.Sprintf("has %d keys, but the limit is %d", len(texts), wire.MaxSenders))
		}
		if r.err != nil {
			return r.err
		}
		for _, text := range texts {
			key, err := wire.ParsePublicKey(text)
			if err != nil {
				return r.reject("senders", "expected a JSON array of keys")
			}
			l.Senders = append(l.Senders, key)
		}
		var signer struct {
			Key wire.PublicKey `json:"host_pubkey"`
		}
		if err := wire.Decode(l.Record, &signer); err != nil {
			return r.reject("record", "not a sender list")
		}
		if signer.Key != l.Target && !i.revoked[signer.Key] {
			return r.reject("record", "belongs to another host")
		}
		if _, err := wire.ParseSenderList(l.Record, l.Sig, signer.Key, l.IAT); err != nil {
			return r.reject("record", "not a valid sender list signed by its host")
		}
		return i.tx.PutSenderList(l)
	})
}

func (i *importer) copySeqs() error {
	return i.copyTable("seqs", &i.result.Queues, func(r *tsRow) error {
		target, next := r.keyColumn("target_pubkey"), r.intColumn("next_seq", 1)
		if r.err != nil {
			return r.err
		}
		i.seqs[target] = next
		return i.tx.Conn.Run("INSERT INTO seqs (target_pubkey, next_seq, items, bytes) VALUES (?, ?, 0, 0)", target, next)
	})
}

func (i *importer) copyAcks() error {
	return i.copyTable("acked", &i.result.Acked, func(r *tsRow) error {
		target, through := r.keyColumn("target_pubkey"), r.intColumn("acked_through", 0)
		if r.err == nil && through >= max(i.seqs[target], 1) && through > 0 {
			_ = r.reject("acked_through", "must be below the queue's next_seq in table seqs")
		}
		if r.err != nil {
			return r.err
		}
		i.acked[target] = through
		return i.tx.Conn.Run("INSERT INTO acked VALUES (?, ?)", target, through)
	})
}

func (i *importer) copyDedup() error {
	return i.copyTable("dedup", &i.result.Dedup, func(r *tsRow) error {
		sender, target, id := r.keyColumn("sender_pubkey"), r.keyColumn("target_pubkey"), r.textColumn("item_id")
		hash, seq, at := r.hashColumn("wire_hash"), r.intColumn("seq", 1), r.timeColumn("accepted_at")
		if !validItemID(id) {
			_ = r.reject("item_id", "not a valid item ID")
		}
		if r.err != nil {
			return r.err
		}
		return i.tx.Conn.Run(`INSERT INTO dedup (sender_pubkey, item_id, target_pubkey, wire_hash, seq, accepted_at)
			VALUES (?, ?, ?, ?, ?, ?)`, sender, id, target, hash, seq, at)
	})
}

// validItemID also accepts the longer ID of a notice, which is an item ID with a word
// before it and a key after it.
func validItemID(id string) bool {
	return id != "" && len(id) <= 4*wire.MaxItemID
}

// addMissingDedup adds dedup rows for queued items that lack one, so that a retry is
// recognised as a duplicate.
func (i *importer) addMissingDedup() (err error) {
	i.result.DedupAdded, err = i.tx.Conn.ExecLong(`INSERT OR IGNORE INTO dedup (sender_pubkey, item_id, target_pubkey, wire_hash, seq, accepted_at)
		SELECT sender_pubkey, item_id, target_pubkey, wire_hash, seq, accepted_at FROM items`)
	return err
}

func (i *importer) copyLog() error {
	return i.copyTable("ops", &i.result.LogLines, func(r *tsRow) error {
		at, op, receipt := r.timeColumn("at"), r.labelColumn("op"), r.jsonColumn("receipt")
		if r.err == nil && op == "" {
			_ = r.reject("op", "must not be empty")
		}
		if r.err != nil {
			return r.err
		}
		return i.tx.Conn.Run("INSERT INTO ops (at, op, receipt) VALUES (?, ?, ?)", at, op, string(receipt))
	})
}

// markUnknownOutcomes sets the outcome of imported dedup rows to unknown, because the
// source does not record how their items were removed.
func markUnknownOutcomes(t *tables.Tx) error {
	_, err := t.Conn.ExecLong("UPDATE dedup AS d SET outcome = 'unknown' WHERE " + tables.ItemGone)
	return err
}
