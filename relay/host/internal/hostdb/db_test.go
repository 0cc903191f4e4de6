package hostdb

import (
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// openAgain opens d's file as a command in another process does.
func openAgain(t *testing.T, d *DB) *DB {
	other := testkit.Must(Open(t.Context(), d.home, false, time.Now))
	t.Cleanup(func() { testkit.NoError(t, other.Close()) })
	return other
}

func TestReadsAndWritesInTurnShareOneConnection(t *testing.T) {
	d, ctx := openAgain(t, openForTest(t)), t.Context()
	for _, name := range []string{"first", "second"} {
		testkit.NoError(t, d.Write(ctx, func(tx *Tx) error { return EnsureMailbox(tx, name) }))
		testkit.Equal(t, name+" exists", testkit.Must(d.Load(ctx, MailboxExists, name)), true)
	}
	testkit.Equal(t, "connections", d.File.Stats().OpenConnections, 1)
}

func TestReadAndWriteOverlapOnTwoConnections(t *testing.T) {
	d, ctx := openAgain(t, openForTest(t)), t.Context()
	testkit.NoError(t, d.Write(ctx, func(tx *Tx) error {
		testkit.NoError(t, EnsureMailbox(tx, "first"))
		testkit.Equal(t, "read during the write", testkit.Must(d.Load(ctx, MailboxExists, "first")), false)
		return nil
	}))

	d = openAgain(t, openForTest(t))
	testkit.NoError(t, d.Read(ctx, func(tx *Tx) error {
		testkit.Must(MailboxExists(tx, "first"))
		testkit.NoError(t, d.Write(ctx, func(tx *Tx) error { return EnsureMailbox(tx, "first") }))
		testkit.Equal(t, "snapshot after the write", testkit.Must(MailboxExists(tx, "first")), false)
		return nil
	}))
}

func TestDataVersionChangesOnlyForAnotherProcess(t *testing.T) {
	d, ctx := openAgain(t, openForTest(t)), t.Context()
	addMailbox := func(d *DB, name string) {
		testkit.NoError(t, d.Write(ctx, func(tx *Tx) error { return EnsureMailbox(tx, name) }))
	}
	other := openAgain(t, d)
	addMailbox(other, "first")
	before := testkit.Must(d.DataVersion())
	testkit.NoError(t, d.Read(ctx, func(*Tx) error {
		addMailbox(d, "second")
		testkit.Equal(t, "version after its own write", testkit.Must(d.DataVersion()), before)
		return nil
	}))
	addMailbox(other, "third")
	testkit.Equal(t, "unchanged by another's write", testkit.Must(d.DataVersion()) == before, false)
}

func TestPrepareRunsNothingAndTakesNoWriteLock(t *testing.T) {
	d, ctx := openAgain(t, openForTest(t)), t.Context()
	testkit.NoError(t, d.Write(ctx, func(*Tx) error {
		return d.Prepare(ctx, func(tx *Tx) error { return EnsureMailbox(tx, "first") })
	}))
	testkit.Equal(t, "mailbox exists", testkit.Must(d.Load(ctx, MailboxExists, "first")), false)
}
