package sqlite

import (
	"context"
	"crypto/sha256"
	"database/sql/driver"
	"fmt"
	"hash"
	"slices"

	"github.com/agentmbx/agentmbx/relay/store/internal/dump"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Contents summarises a store's rows as one digest per part, so that two stores can be
// compared without holding either in memory. It omits counters, which derive from the rows,
// and data that is specific to one copy: the epoch, heartbeat, log, job runs, state,
// last-seen times and alerts that have not been routed yet.
type Contents struct {
	Parts         map[string]Part
	Live, Revoked int64 // enrolments
	Head          int64 // the highest seq assigned in any queue
	// Queues lists up to 100 queues that have assigned a seq, in key order.
	Queues []wire.PublicKey
	// BadWires counts the items whose wire bytes do not match their hash, if ContentsOptions.Wires is
	// set. BadWire describes the first one.
	BadWires int64
	BadWire  string
	// BadTimes counts out-of-range timestamps. BadTime names the part with the first one.
	BadTimes int64
	BadTime  string
}

// Part holds the count and digest of one kind of row, hashed in key order.
type Part struct {
	Rows   int64
	Digest [sha256.Size]byte
}

// Keys of Contents.Parts.
const (
	PartItems       = "items"        // by queue and seq, without their wire bytes
	PartHeld        = "held"         // likewise, for held items
	PartDedup       = "dedup"        //
	PartEnrolments  = "enrolments"   // live and revoked
	PartDenials     = "denials"      //
	PartDenyLists   = "deny lists"   // omitted if empty
	PartSenderLists = "sender lists" //
	PartEncKeys     = "v1 sealing keys"
	PartEncAds      = "v2 sealing keys"
	PartHeads       = "heads" // one row per queue
	PartAcks        = "acks"  // one row per queue
	PartRotations   = "rotations"
	PartDeliveries  = "deliveries" // omitted if empty
	PartEvidence    = "evidence"   // omitted if empty
	PartNewEvidence = "new evidence"

	PartPublishedRotations = "published rotations" // omitted if empty
)

// ContentsOptions holds the options of the Contents methods.
type ContentsOptions struct {
	Wires     bool             // also check the wire bytes against their hash
	Except    []wire.PublicKey // omit rows that contain one of these keys
	SkipDedup bool             // report PartDedup as empty, without reading it
	Progress  func(rows int64) // called periodically; may be nil
}

const maxQueues = 100 // the limit on Contents.Queues

// partQuery says how a part is read. keys are the columns that hold a host key, and
// since is the first schema that has the table.
type partQuery struct {
	name            string
	columns, from   string
	order           string
	keys            []int
	times           []int // columns that hold a timestamp
	since           int
	wires           bool
	optionalColumns int // number of trailing columns that later schemas added
}

var partQueries = []partQuery{
	{PartItems, tables.ItemColumns, "items", "target_pubkey, seq", []int{0, 4}, []int{8, 9}, 1, true, 0},
	{PartHeld, tables.ItemColumns + ", held_at, actor, reason", "quarantine", "target_pubkey, seq", []int{0, 4}, []int{8, 9, 10}, 2, true, 0},
	{PartDedup, "sender_pubkey, item_id, target_pubkey, wire_hash, seq, accepted_at", "dedup",
		"sender_pubkey, item_id, target_pubkey", []int{0, 2}, []int{5}, 1, false, 0}, // sorted as before schema 8, so that digests stay equal
	{PartEnrolments, tables.EnrolmentColumns, "enrolments", "host_pubkey", []int{0}, []int{6, 7, 9}, 1, false, 2},
	{PartDenials, "host_fp, client_id, reason, source, added_at, until", "deny", "id", nil, []int{4, 5}, 1, false, 0},
	{PartDenyLists, tables.DenyListColumns, "deny_lists", "jti", nil, []int{2, 3}, 4, false, 0},
	{PartSenderLists, "target_pubkey, senders, iat, record, sig", "sender_lists", "target_pubkey", []int{0}, nil, 1, false, 0}, // the host chooses iat, so it is not range-checked
	{PartEncKeys, "host_pubkey, host_name, enc_pub, sig, at", "enc_ads", "host_pubkey", []int{0}, []int{4}, 1, false, 0},
	{PartEncAds, "host_pubkey, record, sig, at", "enc_ad_records", "host_pubkey", []int{0}, []int{3}, 1, false, 0},
	{PartHeads, "target_pubkey, next_seq", "seqs", "target_pubkey", []int{0}, nil, 1, false, 0},
	{PartAcks, "target_pubkey, acked_through", "acked", "target_pubkey", []int{0}, nil, 1, false, 0},
	{PartRotations, tables.RotationColumns, "rotations", "old_pubkey", []int{0, 1}, []int{4}, 1, false, 0},
	{PartPublishedRotations, tables.RotationColumns + ", publisher", "published_rotations", "old_pubkey", []int{0, 1, 5}, []int{4}, 7, false, 0},
	{PartDeliveries, tables.DeliveryColumns, "deliveries", "id", nil, []int{7, 8, 9, 10}, 5, false, 0},
	{PartEvidence, tables.EvidenceColumns, "evidence_outbox", "id", nil, []int{10, 14, 15, 16}, 6, false, 0},
	{PartNewEvidence, "id, event_id, org_id, aggregate_id, event_type, resource_id, occurred_at, payload_sha256, payload", "evidence_new", "id", nil, []int{6}, 6, false, 0},
}

// Contents reads the whole file and summarises it.
func (f *File) Contents(ctx context.Context, l ContentsOptions) (c Contents, err error) {
	cr := contentsReader{ContentsOptions: l, schema: f.db.Info.Schema, path: f.db.Path, scratch: f.scratch}
	err = f.db.Read(ctx, func() error { c, err = cr.readParts(f.db.Conn); return err })
	return c, err
}

// Contents reads the whole store in one snapshot and summarises it.
func (s *Store) Contents(ctx context.Context, l ContentsOptions) (c Contents, err error) {
	cr := contentsReader{ContentsOptions: l, path: s.path}
	err = s.readAll(ctx, func(conn *tables.Conn) error { c, err = cr.readParts(conn); return err })
	return c, err
}

// contentsReader holds the state of one call of a Contents method.
type contentsReader struct {
	ContentsOptions
	schema        int    // 0 means the newest
	path, scratch string // for sqliteos.NewSortFile

	conn     *tables.Conn
	except   map[wire.PublicKey]bool
	rows     int64 // hashed so far
	contents Contents
}

// readParts summarises the database of c.
func (cr *contentsReader) readParts(c *tables.Conn) (Contents, error) {
	cr.conn = c
	cr.contents = Contents{Parts: map[string]Part{}}
	cr.except = map[wire.PublicKey]bool{}
	for _, k := range cr.Except {
		cr.except[k] = true
	}
	for _, p := range partQueries {
		sum := partHasher{h: sha256.New(), optionalColumns: p.optionalColumns}
		if err := cr.hashPart(p, &sum); err != nil {
			return cr.contents, err
		}
		cr.contents.addPart(p.name, p.since, sum)
	}
	return cr.contents, nil
}

func (cr *contentsReader) hasSchema(version int) bool { return cr.schema == 0 || cr.schema >= version }

func (cr *contentsReader) hashPart(p partQuery, sum *partHasher) error {
	skipped := cr.SkipDedup && p.name == PartDedup
	if skipped || !cr.hasSchema(p.since) {
		return nil
	}
	if p.name == PartDedup && cr.hasSchema(8) {
		if hashed, err := cr.hashDedup(p, sum); hashed || err != nil {
			return err
		}
	}
	return cr.hashRows(p, sum)
}

// hashRows checks the rows of a part and adds them to sum.
func (cr *contentsReader) hashRows(p partQuery, sum *partHasher) error {
	columns := cr.conn.EnrolmentQuery(p.columns)
	if cr.Wires && p.wires {
		columns += ", wire"
	}
	return cr.conn.Query(func(r tables.Row) error {
		if slices.ContainsFunc(p.keys, func(i int) bool { return cr.except[r.Key(i)] }) {
			return nil
		}
		if err := cr.countProgress(); err != nil {
			return err
		}
		if cr.Wires && p.wires {
			cr.contents.checkWire(r)
			r = r[:len(r)-1]
		}
		cr.contents.countRow(p.name, r)
		for _, i := range p.times {
			cr.contents.checkTime(p.name, r.Int(i)) // NULL reads as 0, which is in range
		}
		sum.addRow(r)
		return nil
	}, "SELECT "+columns+" FROM "+p.from+" ORDER BY "+p.order)
}

const progressRows = 1024 // between two reports

// countProgress counts a row, and reports the progress when that is due.
func (cr *contentsReader) countProgress() error {
	if cr.rows++; cr.rows%progressRows != 0 {
		return nil
	}
	return cr.reportProgress()
}

// reportProgress returns an error if the read was cancelled.
func (cr *contentsReader) reportProgress() error {
	if err := cr.conn.Context().Err(); err != nil {
		return err
	}
	if cr.Progress != nil {
		cr.Progress(cr.rows)
	}
	return nil
}

// addPart records a part's digest. It omits empty parts that were added in schema 4 or
// later, so that the result still matches the manifests of older backups.
func (c *Contents) addPart(name string, since int, sum partHasher) {
	if since < 4 || sum.rows > 0 {
		c.Parts[name] = sum.toPart()
	}
}

// checkWire compares the wire bytes in a row's last column with the item's hash and size.
func (c *Contents) checkWire(r tables.Row) {
	if w := r.Bytes(len(r) - 1); sha256.Sum256(w) == r.Hash(6) && int64(len(w)) == r.Int(7) {
		return
	}
	if c.BadWires++; c.BadWires == 1 {
		c.BadWire = fmt.Sprintf("seq %d for %s", r.Int(1), r.Key(0).Fingerprint())
	}
}

// TimeInRange reports whether a time in Unix milliseconds is between 1970 and 9999.
func TimeInRange(ms int64) bool { return tables.TimeInRange(ms) }

func (c *Contents) checkTime(part string, ms int64) {
	if TimeInRange(ms) {
		return
	}
	if c.BadTimes++; c.BadTimes == 1 {
		c.BadTime = part
	}
}

// BadTimes counts out-of-range timestamps in the tables that Contents omits: the log, job
// runs, alerts and last-seen times. It also returns a table that has some.
func (f *File) BadTimes(ctx context.Context) (n int64, table string, err error) {
	err = f.db.Read(ctx, func() error {
		for _, check := range []struct {
			table, bad string
			since      int
		}{
			{"ops", "at NOT BETWEEN 0 AND ?1", 1},
			{"job_runs", "started_at NOT BETWEEN 0 AND ?1 OR finished_at NOT BETWEEN 0 AND ?1", 2},
			{"last_seen", "at NOT BETWEEN 0 AND ?1", 3},
			{"alerts", "at NOT BETWEEN 0 AND ?1", 5},
		} {
			if f.db.Info.Schema < check.since {
				continue
			}
			found, err := f.db.Conn.Int("SELECT count(*) FROM "+check.table+" WHERE "+check.bad, int64(tables.MaxTime))
			if err != nil {
				return err
			}
			if found > 0 {
				n, table = n+found, check.table
			}
		}
		return nil
	})
	return n, table, err
}

// countRow updates Live, Revoked, Head and Queues from a row.
func (c *Contents) countRow(part string, r tables.Row) {
	switch {
	case part == PartEnrolments && r[7] == nil:
		c.Live++
	case part == PartEnrolments:
		c.Revoked++
	case part == PartHeads:
		c.Head = max(c.Head, r.Int(1)-1)
		if len(c.Queues) < maxQueues {
			c.Queues = append(c.Queues, r.Key(0))
		}
	}
}

// partHasher hashes rows. It prefixes each value with its type and length, so that
// different rows never encode to the same bytes. It omits a row's optional columns if all
// are NULL. That is unambiguous, because the next row starts with a key and no optional
// column holds one.
type partHasher struct {
	h               hash.Hash
	rows            int64
	optionalColumns int
	buf             []byte
}

func (s *partHasher) addRow(r tables.Row) {
	s.buf = s.buf[:0]
	if first := len(r) - s.optionalColumns; !slices.ContainsFunc(r[first:], func(v driver.Value) bool { return v != nil }) {
		r = r[:first]
	}
	for _, v := range r {
		s.buf = dump.AppendValue(s.buf, v)
	}
	s.addEncoded(s.buf)
}

func (s *partHasher) addEncoded(row []byte) {
	s.rows++
	s.h.Write(row)
}

func (s *partHasher) toPart() (p Part) {
	p.Rows = s.rows
	s.h.Sum(p.Digest[:0])
	return p
}
