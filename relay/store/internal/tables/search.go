package tables

import (
	"errors"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// conditions builds a WHERE clause. Values are always arguments, so there are few distinct statements.
type conditions struct {
	terms []string
	args  []any
}

// bind adds an argument and returns its placeholder.
func (w *conditions) bind(arg any) string {
	w.args = append(w.args, arg)
	return "?" + strconv.Itoa(len(w.args))
}

func (w *conditions) require(term string) { w.terms = append(w.terms, term) }

func (w *conditions) String() string {
	if len(w.terms) == 0 {
		return "TRUE"
	}
	return strings.Join(w.terms, " AND ")
}

// requireKeys requires a column to be one of keys, unless there are none.
func (c *Conn) requireKeys(w *conditions, column string, keys []wire.PublicKey) {
	if len(keys) > 0 {
		w.require(c.inSubquery(column, c.selectKeys(w, keys)))
	}
}

func (r Reader) SearchEnrolments(q store.EnrolmentQuery, after *store.Enrolment, each func(store.Enrolment) bool) error {
	table := "enrolments e"
	if q.Live {
		table += " INDEXED BY enrolments_name" // the partial index skips former keys
	}
	selectFrom := r.Conn.EnrolmentQuery("SELECT " + EnrolmentColumns + " FROM " + table + " WHERE ")
	var ranges []indexRange
	later := r.Conn.enrolmentConditions(q)
	if after == nil {
		later.require("lower(host_name) >= ''")
	} else {
		ties := r.Conn.enrolmentConditions(q)
		ties.require("lower(host_name) = lower(" + ties.bind(after.Name) + ") AND host_pubkey > " + ties.bind(after.Key))
		ranges = append(ranges, indexRange{selectFrom + ties.String() + " ORDER BY host_pubkey", ties.args})
		later.require("lower(host_name) > lower(" + later.bind(after.Name) + ")")
	}
	ranges = append(ranges, indexRange{selectFrom + later.String() + " ORDER BY lower(host_name), host_pubkey", later.args})
	return r.scanRanges(func(row Row) bool { return each(EnrolmentOf(row)) }, ranges...)
}

// FewEnrolments reads the table in the order of its pages. In the order of names, each row is on another page.
func (r Reader) FewEnrolments(q store.EnrolmentQuery, limit int) ([]store.Enrolment, bool, error) {
	w := r.Conn.enrolmentConditions(q)
	query := "SELECT " + EnrolmentColumns + " FROM enrolments e WHERE " + w.String() + " LIMIT " + w.bind(limit+1)
	list, err := r.Conn.Collect(EnrolmentOf, query, w.args...)
	if err != nil || len(list) > limit {
		return nil, false, err
	}
	return list, true, nil
}

func (c *Conn) enrolmentConditions(q store.EnrolmentQuery) *conditions {
	w := &conditions{}
	if q.Live {
		w.require("revoked_at IS NULL")
	}
	if q.Revoked {
		w.require("revoked_at IS NOT NULL")
	}
	if q.Account != "" {
		w.require("account = " + w.bind(q.Account))
	}
	c.requireText(w, q.Text, q.Digits)
	if !q.NotSeenSince.IsZero() {
		since := w.bind(ceilMilli(q.NotSeenSince))
		w.require("enrolled_at < " + since + " AND (SELECT 1 FROM last_seen s WHERE s.host_pubkey = e.host_pubkey AND s.at >= " + since + ") IS NULL")
	}
	if q.CurrentKeys {
		w.require("(revoked_at IS NULL OR (SELECT 1 FROM former_keys f WHERE f.host_pubkey = e.host_pubkey) IS NULL)")
	}
	return w
}

// ceilMilli returns the first stored time that is not before t.
func ceilMilli(t time.Time) int64 { return t.Add(time.Millisecond - 1).UnixMilli() }

// foldedToASCII has the only letters outside ASCII that [strings.ToLower] maps into it.
var foldedToASCII = []struct{ upper, lower string }{{"\u0130", "i"}, {"\u212a", "k"}}

// requireText searches for the longest ASCII part of text, because lower changes only ASCII. It
// does not use LIKE, which has wildcards and stops at a NUL.
func (c *Conn) requireText(w *conditions, text, digits string) {
	part := longestASCII(text)
	if part == "" {
		return
	}
	contains := func(whole, part string) string {
		return c.byDialect("instr(", "strpos(") + whole + ", " + w.bind(part) + ") > 0"
	}
	fields := "concat_ws(' ', host_name, account, org, client_id)"
	for _, letter := range foldedToASCII {
		if strings.Contains(part, letter.lower) {
			fields = "replace(" + fields + ", '" + letter.upper + "', '" + letter.lower + "')"
		}
	}
	term := contains("lower("+fields+")", part)
	if digits != "" {
		term += " OR " + contains("replace(host_fp, '-', '')", digits)
	}
	w.require("(" + term + ")")
}

// longestASCII returns the longest run of ASCII in text that has no NUL.
func longestASCII(text string) (longest string) {
	for run := range strings.FieldsFuncSeq(text, func(r rune) bool { return r == 0 || r >= utf8.RuneSelf }) {
		if len(run) > len(longest) {
			longest = run
		}
	}
	return longest
}

func (r Reader) ItemWindow(after store.ItemMark, n int) (store.ItemMark, error) {
	return r.Conn.findOne(func(row Row) store.ItemMark { return store.ItemMark{Target: row.Key(0), Seq: row.Int(1)} },
		"SELECT target_pubkey, seq FROM items WHERE (target_pubkey, seq) > (?, ?) ORDER BY target_pubkey, seq LIMIT 1 OFFSET ?", after.Target, after.Seq, n-1)
}

func (r Reader) SearchItems(q store.ItemQuery, after, through store.ItemMark, each func(store.Item) bool) error {
	w := &conditions{}
	w.require("(target_pubkey, seq) > (" + w.bind(after.Target) + ", " + w.bind(after.Seq) + ")")
	w.require("(target_pubkey, seq) <= (" + w.bind(through.Target) + ", " + w.bind(through.Seq) + ")")
	if q.ID != "" {
		id := w.bind(q.ID)
		w.require("item_id = " + id + " AND " + r.Conn.inSubquery("target_pubkey", selectTargetsOf(id)))
	}
	if q.Kind != "" {
		w.require("kind = " + w.bind(q.Kind))
	}
	if !q.AcceptedBefore.IsZero() {
		w.require("accepted_at < " + w.bind(ceilMilli(q.AcceptedBefore)))
	}
	return r.scanRanges(func(row Row) bool { return each(ItemOf(row)) },
		indexRange{"SELECT " + ItemColumns + " FROM items WHERE " + w.String() + " ORDER BY target_pubkey, seq", w.args})
}

// selectTargetsOf returns a query for the targets of an ID's dedup rows, and for their current keys. A row's seq
// is not enough: if a rotation merges two items with one ID, only one keeps its row, which later rotations may leave behind.
func selectTargetsOf(id string) string {
	rows := " FROM dedup d WHERE d.item_id = " + id
	return "SELECT d.target_pubkey" + rows + ` UNION ALL SELECT (SELECT l.host_pubkey FROM lineages l
		WHERE l.id = (SELECT lineage FROM former_keys f WHERE f.host_pubkey = d.target_pubkey))` + rows
}

// CopyWindow counts a listed prefix as one copy. It has at most MaxSamePrefix.
func (r Reader) CopyWindow(before time.Time, n int) (time.Time, error) {
	nth := func(rows string) (time.Time, error) {
		return r.Conn.findOne(func(row Row) time.Time { return row.Time(0) },
			"SELECT accepted_at FROM "+rows+" accepted_at < ? ORDER BY accepted_at DESC LIMIT 1 OFFSET ?", before.UnixMilli(), n-1)
	}
	if !r.Conn.hasPrefixes() {
		return nth("dedup WHERE")
	}
	indexed, errIndexed := nth("dedup WHERE prefix_length = 0 AND")
	if errIndexed != nil && !errors.Is(errIndexed, store.ErrNotFound) {
		return indexed, errIndexed
	}
	listed, errListed := nth("dedup_prefixes WHERE")
	if errors.Is(errListed, store.ErrNotFound) {
		return indexed, errIndexed
	}
	if indexed.After(listed) {
		return indexed, errListed
	}
	return listed, errListed
}
