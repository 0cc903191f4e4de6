package hostdb

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

var workerFilter = ClaimFilter{Mailbox: "worker", SkipAwaited: true}

// testMailbox fills the mailbox of workerFilter.
type testMailbox struct {
	t   testing.TB
	tx  *Tx
	ids []string
}

func (b *testMailbox) deliver(kind, envelope string) string {
	id := fmt.Sprintf("%026d", len(b.ids))
	b.ids = append(b.ids, id)
	testkit.NoError(b.t, InsertMessage(b.tx, id, "beta", wire.Envelope{Kind: kind}, []byte(envelope)), Deliver(b.tx, id, "worker"))
	return id
}

func (b *testMailbox) lease(id string, l Lease) {
	l.Until = b.tx.Now + 5
	testkit.NoError(b.t, LeaseOn(id, "worker").Save(b.tx, l))
}

func (b *testMailbox) withhold(id string) {
	testkit.NoError(b.t, SetFact(b.tx, mailPrefix+id+withheldFact, ""))
}

func TestCursorFindsWhatClaimableFinds(t *testing.T) {
	for seed := range uint64(5) {
		inTransaction(t, func(tx *Tx) {
			r, b := rand.New(rand.NewPCG(seed, 0)), &testMailbox{t: t, tx: tx}
			b.deliver("task", "{}")
			var cursor ClaimCursor
			for step := range 400 {
				recent := b.ids[len(b.ids)-1-r.IntN(min(len(b.ids), 12))]
				switch r.IntN(12) {
				case 0:
					b.deliver("task", "{}")
				case 1, 2:
					b.deliver("alert", "{}")
				case 3:
					b.deliver("reply", `{"reply_to":"Q","needs_reply":true}`)
				case 4:
					testkit.NoError(t, LeaseOnReplies("Q", "worker").Save(tx, Lease{Until: tx.Now + 3}))
				case 5:
					b.lease(recent, Lease{IsDelay: true})
				case 6:
					testkit.NoError(t, LeaseOn(recent, "worker").Delete(tx))
				case 7:
					b.withhold(recent)
				case 8:
					testkit.NoError(t, SetDeliveryState(tx, recent, "worker", "acked", "", ""))
				case 9:
					tx.Now++
				}
				want := strings.Join(testkit.Must(Claimable(tx, workerFilter, 1)), "")
				testkit.Equal(t, fmt.Sprintf("seed %d, step %d", seed, step), testkit.Must(cursor.First(tx, workerFilter)), want)
				switch choice := r.IntN(4); {
				case want == "":
				case choice == 0:
					testkit.NoError(t, SetDeliveryState(tx, want, "worker", "acked", "", ""))
				case choice < 3:
					b.lease(want, Lease{})
				}
			}
		})
	}
}

// fillWithSkippedMail delivers withheld mail, and notices after each of two running tasks.
func (b *testMailbox) fillWithSkippedMail(count int) {
	for range count {
		b.withhold(b.deliver("task", "{}"))
	}
	for range 2 {
		b.lease(b.deliver("task", "{}"), Lease{})
		for range count {
			b.deliver("alert", "{}")
		}
	}
}

func TestCursorReadsSkippedMailOnce(t *testing.T) {
	inTransaction(t, func(tx *Tx) {
		b := &testMailbox{t: t, tx: tx}
		b.fillWithSkippedMail(3)
		var cursor ClaimCursor
		testkit.Equal(t, "first check", testkit.Must(cursor.First(tx, workerFilter)), "")
		// A check that read the skipped mail again would now take it.
		testkit.NoError(t, tx.Exec("UPDATE messages SET kind = 'task'"), tx.Exec("DELETE FROM facts WHERE name GLOB '*"+withheldFact+"'"))
		testkit.Equal(t, "second check", testkit.Must(cursor.First(tx, workerFilter)), "")
		task := b.deliver("task", "{}")
		testkit.Equal(t, "a new task", testkit.Must(cursor.First(tx, workerFilter)), task)
		cursor.Rewind()
		testkit.Equal(t, "after a rewind", testkit.Must(cursor.First(tx, workerFilter)), b.ids[0])
	})
}

func BenchmarkCheckWithSkippedMail(b *testing.B) {
	for _, count := range []int{1, 10_000} {
		b.Run(fmt.Sprint(3*count, " skipped"), func(b *testing.B) {
			d := testkit.Must(Open(b.Context(), b.TempDir(), true, time.Now))
			testkit.NoError(b, d.Write(b.Context(), func(tx *Tx) error {
				(&testMailbox{t: b, tx: tx}).fillWithSkippedMail(count)
				var cursor ClaimCursor
				testkit.Must(cursor.First(tx, workerFilter))
				for b.Loop() {
					testkit.Must(cursor.First(tx, workerFilter))
				}
				return nil
			}), d.Close())
		})
	}
}
