package fleet

import (
	"bufio"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// Besides its days of history, a store has the mail of the six hours before the default dedup
// horizon, so that a sweep has work.
const (
	dedupHorizon = 21 * day
	outdatedSpan = 6 * time.Hour
)

const (
	itemsPerMessage   = 3
	messagesPerInsert = 5
	ulidTimeLength    = 10
)

// pastMessage is a message that was delivered and acked.
type pastMessage struct {
	at       time.Time
	from, to int
	id       string
	receipts [2]wire.Receipt
	signed   []byte // the second receipt, if its host still has it
}

// historyWriter adds the rows that delivered mail leaves in a store. It uses SQL, because
// inserting and acking millions of items takes many times as long.
// TestSeededRowsAreThoseOfPushes keeps the two alike.
type historyWriter struct {
	*seeder
	tx                   *sql.Tx
	addRows, addPrefixes *sql.Stmt // each adds the items of messagesPerInsert messages
	heads                []int64   // by host
	receipts             *bufio.Writer
	offset               int64 // the size of receiptsFile
}

func (s *seeder) storeHistory(ctx context.Context, days int) (err error) {
	const unsafeAndFast = "_pragma=journal_mode(off)&_pragma=synchronous(off)&_pragma=cache_size(-65536)"
	db, err := sql.Open("sqlite", (&url.URL{Scheme: "file", Path: s.storePath(), RawQuery: unsafeAndFast}).String())
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, db.Close()) }()
	file, err := os.Create(filepath.Join(s.dir, receiptsFile))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, file.Close()) }()
	w := &historyWriter{seeder: s, heads: make([]int64, len(s.Hosts)), receipts: bufio.NewWriterSize(file, 1<<20)}
	if w.tx, err = db.BeginTx(ctx, nil); err != nil {
		return err
	}
	defer w.tx.Rollback() // does nothing after the commit
	if w.addRows, err = w.prepareInsert("dedup (sender_pubkey, item_id, target_pubkey, wire_hash, seq, accepted_at, prefix_length)"); err != nil {
		return err
	}
	if w.addPrefixes, err = w.prepareInsert("dedup_prefixes (accepted_at, abbreviated)"); err != nil {
		return err
	}
	if err := w.writePeriod(s.At.Add(-dedupHorizon), outdatedSpan); err != nil {
		return err
	}
	if err := w.writePeriod(s.At.Add(-time.Minute), time.Duration(days)*day); err != nil {
		return err
	}
	if err := errors.Join(w.writeHeads(), w.receipts.Flush()); err != nil {
		return err
	}
	if err := w.tx.Commit(); err != nil {
		return err
	}
	_, err = db.ExecContext(ctx, "PRAGMA journal_mode = WAL")
	return err
}

// prepareInsert prepares an insert into a table, which is followed by its columns.
func (w *historyWriter) prepareInsert(table string) (*sql.Stmt, error) {
	row := "(?" + strings.Repeat(", ?", strings.Count(table, ",")) + ")"
	return w.tx.Prepare("INSERT OR IGNORE INTO " + table + " VALUES " + row + strings.Repeat(", "+row, itemsPerMessage*messagesPerInsert-1))
}

// writePeriod adds the messages of the span that ends at a time, in the order in which they were sent.
func (w *historyWriter) writePeriod(end time.Time, span time.Duration) error {
	const step = 400 * messagesPerInsert // messages that are signed in parallel
	gap := day / time.Duration(MessagesPerDay*len(w.Hosts))
	total := int(span/gap) / messagesPerInsert * messagesPerInsert
	for first := 0; first < total; first += step {
		messages := make([]pastMessage, min(step, total-first))
		err := inParallel(len(messages), func(i int) error {
			messages[i] = w.newMessage(end.Add(-gap * time.Duration(total-first-i)))
			return nil
		})
		for ; len(messages) > 0 && err == nil; messages = messages[messagesPerInsert:] {
			err = w.writeMessages(messages[:messagesPerInsert])
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (w *historyWriter) newMessage(at time.Time) pastMessage {
	m := pastMessage{at: at, from: rand.IntN(len(w.Hosts)), id: wire.NewID(at)}
	m.to = peersOf(m.from)[rand.IntN(GroupSize-1)]
	for i, state := range []string{stateDelivered, stateAcked} {
		signedAt := at.Add(time.Duration(i) * agentDelay)
		m.receipts[i] = wire.Receipt{Msg: m.id, Recipient: w.Hosts[m.to].mailbox(), State: state, At: signedAt, Seq: signedAt.UnixMilli()}
	}
	if w.At.Sub(at) < receiptLife {
		m.signed = wire.MakeReceipt(w.keys[m.to], m.receipts[1])
	}
	return m
}

func (w *historyWriter) writeMessages(messages []pastMessage) error {
	var rows, prefixes []any
	addRow := func(from, to int, id string, content []byte, at time.Time) {
		hash := wire.Hash(content)
		w.heads[to] = max(w.heads[to]+1, at.UnixMilli())
		length, abbreviated := prefixOf(id)
		rows = append(rows, w.Hosts[from].Key[:], id, w.Hosts[to].Key[:], hash[:], w.heads[to], at.UnixMilli(), length)
		prefixes = append(prefixes, at.UnixMilli(), abbreviated)
	}
	for _, m := range messages {
		// Only the hash of a receipt that may be pushed again must be real. The others must differ,
		// or a backup would compress better than a real one.
		delivered, acked := m.receipts[0], m.receipts[1]
		addRow(m.from, m.to, m.id, []byte(m.id), m.at)
		addRow(m.to, m.from, delivered.ID(), []byte(delivered.ID()), delivered.At.Add(receiptDelay))
		content := []byte(acked.ID())
		if m.signed != nil {
			size, err := fmt.Fprintf(w.receipts, "%s %s", acked.ID(), m.signed)
			if err != nil {
				return err
			}
			w.Hosts[m.to].Receipts = append(w.Hosts[m.to].Receipts, savedReceipt{Offset: w.offset, Size: size, To: m.from})
			w.offset, content = w.offset+int64(size), m.signed
		}
		addRow(m.to, m.from, acked.ID(), content, acked.At.Add(receiptDelay))
	}
	w.Messages += int64(len(messages))
	_, errRows := w.addRows.Exec(rows...)
	_, errPrefixes := w.addPrefixes.Exec(prefixes...)
	return errors.Join(errRows, errPrefixes)
}

// prefixOf returns how the store lists an item: by its ID up to the end of the ULID's timestamp.
func prefixOf(id string) (length int, abbreviated string) {
	if rest, isReceipt := strings.CutPrefix(id, "receipt:"); isReceipt {
		return len("receipt:") + ulidTimeLength, "\x01" + rest[:ulidTimeLength]
	}
	return ulidTimeLength, id[:ulidTimeLength]
}

// writeHeads records that each host has acked all of its items.
func (w *historyWriter) writeHeads() error {
	for i, head := range w.heads {
		if head == 0 {
			continue
		}
		key := w.Hosts[i].Key[:]
		if _, err := w.tx.Exec("INSERT INTO seqs (target_pubkey, next_seq, items, bytes) VALUES (?, ?, 0, 0)", key, head+1); err != nil {
			return err
		}
		if _, err := w.tx.Exec("INSERT INTO acked (target_pubkey, acked_through) VALUES (?, ?)", key, head); err != nil {
			return err
		}
	}
	return nil
}
