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
	Wires    bool             // also check the wire bytes against their hash
	Except   []wire.PublicKey // omit rows that contain one of these keys
	Progress func(rows int64) // called periodically; may be nil
}

const maxQueues = 100 // the limit on Contents.Queues

// partQueries lists how each part is read. keys are the columns that hold a host key, and
// since is the first schema that has the table.
var partQueries = []struct {
	name            string
	columns, from   string
	order           string
	keys            []int
	times           []int // columns that hold a timestamp
	since           int
	wires           bool
	optionalColumns int // number of trailing columns that later schemas added
}{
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
	err = f.db.Read(ctx, func() error { c, err = readContents(ctx, f.db.Conn, f.db.Info.Schema, l); return err })
	return c, err
}

// Contents reads the whole store in one snapshot and summarises it.
func (s *Store) Contents(ctx context.Context, l ContentsOptions) (c Contents, err error) {
	err = s.readAll(ctx, func(conn *conn) error { c, err = readContents(ctx, conn, 0, l); return err })
	return c, err
}

// readContents summarises the database of c. A schema of 0 means the newest.
func readContents(ctx context.Context, c *conn, schema int, l ContentsOptions) (Contents, error) {
	out := Contents{Parts: map[string]Part{}}
	except := map[wire.PublicKey]bool{}
	for _, k := range l.Except {
		except[k] = true
	}
	total := int64(0)
	for _, p := range partQueries {
		sum := partHasher{h: sha256.New(), optionalColumns: p.optionalColumns}
		if schema != 0 && schema < p.since {
			out.addPart(p.name, p.since, sum)
			continue
		}
		columns := c.EnrolmentQuery(p.columns)
		if l.Wires && p.wires {
			columns += ", wire"
		}
		err := c.Query(func(r row) error {
			if slices.ContainsFunc(p.keys, func(i int) bool { return except[r.Key(i)] }) {
				return nil
			}
			if total++; total%1024 == 0 {
				if err := ctx.Err(); err != nil {
					return err
				}
				if l.Progress != nil {
					l.Progress(total)
				}
			}
			if l.Wires && p.wires {
				out.checkWire(r)
				r = r[:len(r)-1]
			}
			out.countRow(p.name, r)
			out.checkTimes(p.name, r, p.times)
			sum.addRow(r)
			return nil
		}, "SELECT "+columns+" FROM "+p.from+" ORDER BY "+p.order)
		if err != nil {
			return out, err
		}
		out.addPart(p.name, p.since, sum)
	}
	return out, nil
}

// addPart records a part's digest. It omits empty parts that were added in schema 4 or
// later, so that the result still matches the manifests of older backups.
func (c *Contents) addPart(name string, since int, sum partHasher) {
	if since < 4 || sum.rows > 0 {
		c.Parts[name] = sum.toPart()
	}
}

// checkWire compares the wire bytes in a row's last column with the item's hash and size.
func (c *Contents) checkWire(r row) {
	if w := r.Bytes(len(r) - 1); sha256.Sum256(w) == r.Hash(6) && int64(len(w)) == r.Int(7) {
		return
	}
	if c.BadWires++; c.BadWires == 1 {
		c.BadWire = fmt.Sprintf("seq %d for %s", r.Int(1), r.Key(0).Fingerprint())
	}
}

// TimeInRange reports whether a time in Unix milliseconds is between 1970 and 9999.
func TimeInRange(ms int64) bool { return tables.TimeInRange(ms) }

func (c *Contents) checkTimes(part string, r row, columns []int) {
	for _, i := range columns {
		if r[i] == nil || TimeInRange(r.Int(i)) {
			continue
		}
		if c.BadTimes++; c.BadTimes == 1 {
			c.BadTime = part
		}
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
func (c *Contents) countRow(part string, r row) {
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

func (s *partHasher) addRow(r row) {
	s.rows++
	s.buf = s.buf[:0]
	if first := len(r) - s.optionalColumns; !slices.ContainsFunc(r[first:], func(v driver.Value) bool { return v != nil }) {
		r = r[:first]
	}
	for _, v := range r {
		s.buf = dump.AppendValue(s.buf, v)
	}
	s.h.Write(s.buf)
}

func (s *partHasher) toPart() (p Part) {
	p.Rows = s.rows
	s.h.Sum(p.Digest[:0])
	return p
}
