package tables

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/state"
)

// DenialColumns are the columns that DenialOf reads.
const DenialColumns = "id, host_fp, client_id, reason, source, added_at, until"

// DenialOf converts a row of DenialColumns.
func DenialOf(row Row) store.Denial {
	return store.Denial{ID: row.Int(0), HostFP: row.Text(1), ClientID: row.Text(2), Reason: row.Text(3), Source: row.Text(4),
		AddedAt: row.Time(5), Until: row.Time(6)}
}

// DenialEnd is the end of a denial as the indexes sort it. A permanent denial sorts last.
const DenialEnd = "ifnull(until, 9223372036854775807)"

// Each way in which a denial can match is one index lookup.
const (
	deniedHost   = "SELECT " + DenialColumns + " FROM deny INDEXED BY deny_host_ends WHERE host_fp = ?1 AND client_id IS NULL AND " + DenialEnd + " > ?2"
	deniedBoth   = "SELECT " + DenialColumns + " FROM deny INDEXED BY deny_host_ends WHERE host_fp = ?1 AND client_id = ?3 AND " + DenialEnd + " > ?2"
	deniedClient = "SELECT " + DenialColumns + " FROM deny INDEXED BY deny_client_ends WHERE host_fp IS NULL AND client_id = ?3 AND " + DenialEnd + " > ?2"
)

func (r Reader) Denied(hostFP, clientID string, at time.Time) (store.Denial, error) {
	query, args := deniedHost+" LIMIT 1", []any{hostFP, at}
	if clientID != "" {
		query, args = deniedHost+" UNION ALL "+deniedBoth+" UNION ALL "+deniedClient+" LIMIT 1", append(args, clientID)
	}
	return r.Conn.findOne(DenialOf, query, args...)
}

func (r Reader) Denials(hostFP string, before int64, each func(store.Denial) bool) error {
	p := indexRange{"SELECT " + DenialColumns + " FROM deny WHERE id < ? ORDER BY id DESC", []any{upperBound(before)}}
	if hostFP != "" {
		p = indexRange{"SELECT " + DenialColumns + " FROM deny WHERE host_fp = ? AND id < ? ORDER BY id DESC", []any{hostFP, upperBound(before)}}
	}
	return r.scanRanges(func(row Row) bool { return each(DenialOf(row)) }, p)
}

func (r Reader) DenialCount() (int64, error) {
	return r.Conn.Int("SELECT count(*) FROM deny")
}

func (r Reader) DenialsNaming(hostFP, clientID string, each func(store.Denial) bool) error {
	ofClient, args := equalsOrNull("client_id", clientID, hostFP)
	p := indexRange{"SELECT " + DenialColumns + " FROM deny INDEXED BY deny_names WHERE host_fp = ? AND " + ofClient + " ORDER BY id DESC", args}
	if hostFP == "" {
		p = indexRange{"SELECT " + DenialColumns + " FROM deny INDEXED BY deny_client_id WHERE host_fp IS NULL AND client_id = ? ORDER BY id DESC", []any{clientID}}
	}
	return r.scanRanges(func(row Row) bool { return each(DenialOf(row)) }, p)
}

func (t *Tx) AddDenial(d store.Denial) error {
	return t.Conn.Run("INSERT INTO deny (host_fp, client_id, reason, source, added_at, until) VALUES (?, ?, ?, ?, ?, ?)",
		Optional(d.HostFP), Optional(d.ClientID), d.Reason, d.Source, d.AddedAt, d.Until)
}

// denialSequence names the sequence of the deny table in PostgreSQL.
const denialSequence = "pg_get_serial_sequence('deny', 'id')"

// LastDenialID returns the highest id that a denial was given. Before schema 3 the
// store did not remember the ids of removed denials.
func (r Reader) LastDenialID() (int64, error) {
	last := r.Conn.byDialect("(SELECT seq FROM sqlite_sequence WHERE name = 'deny')", "pg_sequence_last_value(CAST("+denialSequence+" AS regclass))")
	return r.Conn.Int("SELECT " + sqlMax("coalesce("+last+", 0)", "coalesce(max(id), 0)") + " FROM deny")
}

// ReplaceDenials replaces all denials, keeping their IDs. Later ones get an ID above last.
func (t *Tx) ReplaceDenials(list []store.Denial, last int64) error {
	if err := t.Conn.Run("DELETE FROM deny"); err != nil {
		return err
	}
	for _, d := range list {
		if err := t.Conn.Send("INSERT INTO deny ("+DenialColumns+") VALUES (?, ?, ?, ?, ?, ?, ?)",
			d.ID, Optional(d.HostFP), Optional(d.ClientID), d.Reason, d.Source, d.AddedAt, d.Until); err != nil {
			return err
		}
	}
	if t.Conn.remote != nil {
		_, err := t.Conn.Int("SELECT setval("+denialSequence+", ?, ?)", max(last, 1), last > 0)
		return err
	}
	if err := t.Conn.Run("DELETE FROM sqlite_sequence WHERE name = 'deny'"); err != nil {
		return err
	}
	return t.Conn.Run("INSERT INTO sqlite_sequence (name, seq) VALUES ('deny', ?)", last)
}

func (t *Tx) PruneDenials(ended, added time.Time, limit int) (int64, error) {
	const outdated = "SELECT id FROM deny INDEXED BY deny_until WHERE until < ? AND added_at < ? ORDER BY until, id LIMIT ?"
	if found, err := t.Conn.Exists(outdated, ended, added, 1); err != nil || !found { // even an empty DELETE clears the caches
		return 0, err
	}
	return t.Conn.Exec("DELETE FROM deny WHERE "+t.Conn.inSubquery("id", outdated), ended, added, limit)
}

// DenyListColumns are the columns that DenyListOf reads.
const DenyListColumns = "jti, source, iat, expires"

// DenyListOf converts a row of DenyListColumns.
func DenyListOf(row Row) store.DenyList {
	return store.DenyList{ID: row.Text(0), Source: row.Text(1), IAT: row.Time(2), Expires: row.Time(3)}
}

func (r Reader) DenyList(id string) (store.DenyList, error) {
	return r.Conn.findOne(DenyListOf, "SELECT "+DenyListColumns+" FROM deny_lists WHERE jti = ?", id)
}

func (r Reader) NewestDenyList(source string) (store.DenyList, error) {
	return r.Conn.findOne(DenyListOf,
		"SELECT "+DenyListColumns+" FROM deny_lists WHERE source = ? ORDER BY iat DESC, jti DESC LIMIT 1", source)
}

func (t *Tx) PutDenyList(l store.DenyList) error {
	return t.Conn.Run(upsert("deny_lists", "jti", DenyListColumns), l.ID, l.Source, l.IAT, l.Expires)
}

func (t *Tx) ForgetDenyLists(before time.Time) (int64, error) {
	return t.Conn.Exec(`DELETE FROM deny_lists WHERE expires < ?
		AND iat < (SELECT max(iat) FROM deny_lists n WHERE n.source = deny_lists.source)`, before)
}

// MaxDenialID leaves ids for new denials: SQLite refuses inserts after the largest one.
const MaxDenialID = 1 << 53

// SourceRebuilt is the source of a denial that a restore rebuilt from an index of a
// damaged store.
const SourceRebuilt = "restore"

// KeepLifted bounds the tombstones. Without one, a merge keeps the denial.
const KeepLifted = 1000

// LiftedDenials returns the tombstones, oldest first. A list that cannot be
// decoded counts as empty, so that it never prevents an unblock or a restore.
func (r Reader) LiftedDenials() (list []store.LiftedDenial, err error) {
	value, err := r.State(state.LiftedDenials)
	if err != nil && !errors.Is(err, store.ErrNotFound) {
		return nil, err
	}
	if json.Unmarshal(value, &list) != nil {
		return nil, nil
	}
	return list, nil
}

// AddLifted stores the tombstones that are not stored yet.
func (t *Tx) AddLifted(more ...store.LiftedDenial) error {
	list, err := t.LiftedDenials()
	if err != nil || len(more) == 0 {
		return err
	}
	for _, l := range more {
		if !slices.Contains(list, l) {
			list = append(list, l)
		}
	}
	return t.SetJSON(state.LiftedDenials, list[max(len(list)-KeepLifted, 0):])
}

// RemoveDenial deletes a denial and stores its tombstone.
func (t *Tx) RemoveDenial(id int64) error {
	d, err := t.Conn.findOne(DenialOf, "SELECT "+DenialColumns+" FROM deny WHERE id = ?", id)
	if err != nil {
		return err
	}
	if err := t.Conn.Run("DELETE FROM deny WHERE id = ?", id); err != nil {
		return err
	}
	return t.AddLifted(store.LiftedDenial{ID: id, Digest: DenialDigest(d)})
}

// DenialDigest identifies a denial by all its fields but the ID.
func DenialDigest(d store.Denial) string {
	sum := sha256.Sum256(fmt.Appendf(nil, "%q %q %q %q %d %d", d.HostFP, d.ClientID, d.Reason, d.Source, d.AddedAt.UnixMilli(), d.Until.UnixMilli()))
	return hex.EncodeToString(sum[:12])
}
