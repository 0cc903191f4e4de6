package host

//test:file race

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/homefile"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/host/internal/wake"
	"github.com/agentmbx/agentmbx/relay/internal/sqlitefile"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// keptHome is a home that a Keeper has open. Its with method is another command.
type keptHome struct {
	smallHome
	keeper Keeper
	opens  atomic.Int64
}

func newKeptHome(t *testing.T) *keptHome {
	t.Parallel()
	s := smallHome{t: t, clock: testkit.NewClock(t0)}
	s.opts = Options{Home: filepath.Join(t.TempDir(), "home"), Now: s.clock.Now}
	testkit.NoError(t, Init(t.Context(), s.opts, "alpha"))
	return keepHome(s)
}

func keepHome(s smallHome) *keptHome {
	k := &keptHome{smallHome: s}
	k.keeper.Open = func(ctx context.Context) (*Host, error) {
		k.opens.Add(1)
		return Open(ctx, s.opts)
	}
	s.t.Cleanup(func() { testkit.NoError(s.t, k.keeper.Close()) })
	return k
}

func (k *keptHome) use(fn func(*Host) error) error { return k.keeper.Use(k.t.Context(), fn) }

func (k *keptHome) send(subject string) error {
	return k.use(func(h *Host) error {
		return errorOf(h.Send(k.t.Context(), Draft{To: []string{"owner"}, Subject: subject, Body: strings.Repeat("x", 50_000)}))
	})
}

// subjectsIn returns the subjects that a command finds in a home.
func (k *keptHome) subjectsIn(home string) string {
	h := testkit.Must(Open(k.t.Context(), Options{Home: home}))
	defer func() { testkit.NoError(k.t, h.Close()) }()
	var subjects []string
	for _, m := range testkit.Must(h.Inbox(k.t.Context(), "owner", "", true, 100)) {
		subjects = append(subjects, m.Subject)
	}
	return strings.Join(subjects, " ")
}

// runSQL runs a statement on a connection of its own, which does not wait for locks. It returns the first column.
func (k *keptHome) runSQL(query string) (first int) {
	db := testkit.Must(sqlitefile.Open(filepath.Join(k.opts.Home, hostdb.FileName), "rw"))
	defer func() { testkit.NoError(k.t, db.Close()) }()
	rows := testkit.Must(db.Query("PRAGMA busy_timeout = 0; " + query))
	defer rows.Close()
	if rows.Next() {
		columns := make([]any, len(testkit.Must(rows.Columns())))
		for i := range columns {
			columns[i] = new(int)
		}
		columns[0] = &first
		testkit.NoError(k.t, rows.Scan(columns...))
	}
	testkit.NoError(k.t, rows.Err())
	return first
}

// startWait waits for mail in a use of its own, as an idle worker does.
func (k *keptHome) startWait() (ended <-chan error) {
	testkit.NoError(k.t, wake.Mail.Create(k.opts.Home))
	idle, done := make(chan struct{}, 2), make(chan error, 1)
	wait := &Wait{Idle: func(DaemonStatus) error {
		select {
		case idle <- struct{}{}:
		default:
		}
		return nil
	}}
	go func() {
		done <- k.use(func(h *Host) error {
			return errorOf(h.Agent("owner").Next(k.t.Context(), NextQuery{Thread: "none", Wait: wait}))
		})
	}()
	for range 2 { // the second check follows the start of the watcher
		testkit.Receive(k.t, "the wait", idle)
	}
	return done
}

// moveDB moves host.db and its companions to another folder.
func moveDB(from, to string) (err error) {
	for _, path := range testkit.Must(filepath.Glob(filepath.Join(from, hostdb.FileName+"*"))) {
		err = errors.Join(err, os.Rename(path, filepath.Join(to, filepath.Base(path))))
	}
	return err
}

func TestKeeperOpensOnce(t *testing.T) {
	k := newKeptHome(t)
	testkit.NoError(t, k.send("a"), k.send("b"))
	err := k.use(func(h *Host) error { return errorOf(h.Read(t.Context(), "owner", "unknown")) })
	testkit.ErrorIs(t, "an ordinary error", err, ErrNoMessage)
	testkit.NoError(t, k.send("c"))
	testkit.Equal(t, "opens", k.opens.Load(), 1)
}

func TestKeeperWritesOnlyToTheHomesFile(t *testing.T) {
	for name, c := range map[string]struct {
		replace func(home, backup, old string) error
		want    string
	}{
		"folder restored": {func(home, backup, old string) error {
			return errors.Join(os.Rename(home, old), os.Rename(backup, home))
		}, "saved after"},
		"host.db restored": {func(home, backup, old string) error {
			return errors.Join(os.Rename(backup, old), moveDB(old, filepath.Dir(old)), moveDB(home, old), moveDB(filepath.Dir(old), home))
		}, "saved after"},
		"recreated": {func(home, _, old string) error {
			return errors.Join(os.Rename(home, old), Init(context.Background(), Options{Home: home}, "beta"))
		}, "after"},
	} {
		for state, isWaiting := range map[string]bool{"between uses": false, "during a wait": true} {
			t.Run(name+" "+state, func(t *testing.T) {
				k := newKeptHome(t)
				testkit.NoError(t, k.send("saved"), k.keeper.Close())
				backup, old := filepath.Join(t.TempDir(), "backup"), filepath.Join(t.TempDir(), "old")
				copyHome(t, k.opts.Home, backup)
				testkit.NoError(t, k.send("before"))
				var ended <-chan error
				if isWaiting {
					ended = k.startWait()
				}
				testkit.NoError(t, c.replace(k.opts.Home, backup, old), wake.Mail.Send(old)) // tests have no poll
				testkit.NoError(t, k.send("after"))
				if isWaiting && testkit.Receive(t, "the wait's end", ended) == nil {
					t.Error("the wait found mail")
				}
				testkit.Equal(t, "the home's mail", k.subjectsIn(k.opts.Home), c.want)
				testkit.Equal(t, "the former home's mail", k.subjectsIn(old), "saved before")
			})
		}
	}
}

func TestKeeperFailsAsOpenWould(t *testing.T) {
	for name, c := range map[string]struct {
		change func(k *keptHome) error
		want   error
	}{
		"folder moved":    {func(k *keptHome) error { return os.Rename(k.opts.Home, k.opts.Home+".old") }, ErrNoHome},
		"folder deleted":  {func(k *keptHome) error { return os.RemoveAll(k.opts.Home) }, ErrNoHome},
		"folder exposed":  {func(k *keptHome) error { return os.Chmod(k.opts.Home, 0o755) }, homefile.ErrUnsafe},
		"config deleted":  {func(k *keptHome) error { return os.Remove(filepath.Join(k.opts.Home, "config.json")) }, ErrNoHome},
		"host.db moved":   {func(k *keptHome) error { return moveDB(k.opts.Home, k.t.TempDir()) }, hostdb.ErrNoDB},
		"host.db deleted": {func(k *keptHome) error { return os.Remove(filepath.Join(k.opts.Home, hostdb.FileName)) }, hostdb.ErrNoDB},
		"host.db exposed": {func(k *keptHome) error { return os.Chmod(filepath.Join(k.opts.Home, hostdb.FileName), 0o644) }, homefile.ErrUnsafe},
		"migrated": {func(k *keptHome) error {
			k.runSQL("PRAGMA user_version = 1000")
			return nil
		}, ErrNewerDB},
	} {
		t.Run(name, func(t *testing.T) {
			k := newKeptHome(t)
			testkit.NoError(t, k.send("before"), c.change(k))
			testkit.ErrorIs(t, "a use", k.use(func(*Host) error { return errors.New("it was called") }), c.want)
		})
	}
}

func TestKeptWaitEndsAfterAMigration(t *testing.T) {
	k := newKeptHome(t)
	ended := k.startWait()
	k.runSQL("PRAGMA user_version = 1000")
	testkit.NoError(t, wake.Mail.Send(k.opts.Home))
	testkit.ErrorIs(t, "the wait", testkit.Receive(t, "the wait's end", ended), ErrNewerDB)
}

// The problem that made one use close the host may be over before a wait can see it.
func TestClosingAKeptHostEndsItsWaits(t *testing.T) {
	k := newKeptHome(t)
	ended := k.startWait()
	testkit.NoError(t, k.keeper.Close())
	testkit.ErrorIs(t, "the wait", testkit.Receive(t, "the wait's end", ended), errRetired)
}

func TestKeeperSeesNewKeysAndConfiguration(t *testing.T) {
	k := newKeptHome(t)
	testkit.NoError(t, k.send("before"))
	var want string
	testkit.NoError(t, k.with(func(h *Host) error {
		err := errors.Join(errorOf(h.RotateKey(t.Context())), h.self.SetName("beta"))
		want = "beta " + h.Key().Fingerprint()
		return err
	}))
	testkit.NoError(t, k.use(func(h *Host) error {
		testkit.Equal(t, "identity", h.Name()+" "+h.Key().Fingerprint(), want)
		return nil
	}))
}

func TestKeeperDropsTheHostAfterAFailedSync(t *testing.T) {
	for state, isWaiting := range map[string]bool{"between uses": false, "during a wait": true} {
		t.Run(state, func(t *testing.T) {
			k := newKeptHome(t)
			testkit.NoError(t, k.send("before"))
			var ended <-chan error
			if isWaiting {
				ended = k.startWait()
			}
			testkit.NoError(t, k.use(func(h *Host) error { // as in the checkpoint after a commit
				h.db.File.Guard.Fail(hostdb.FileName, syscall.EIO)
				return nil
			}))
			err := k.use(func(*Host) error { return nil })
			if isWaiting { // either use may be the one that closes the host
				err = testkit.Receive(t, "the wait's end", ended)
			}
			testkit.ErrorIs(t, "the next use", err, syscall.EIO)
			testkit.NoError(t, k.send("after"))
			testkit.Equal(t, "opens", k.opens.Load(), 2)
			testkit.Equal(t, "mail", k.subjectsIn(k.opts.Home), "before after")
		})
	}
}

func TestKeeperRecoversFromAFullDisk(t *testing.T) {
	k := keepHome(newSmallHome(t, 8))
	testkit.NoError(t, k.send("before"))
	filler := filepath.Join(k.opts.Home, "filler")
	testkit.ErrorIs(t, "filling the disk", os.WriteFile(filler, make([]byte, 8<<20), 0o600), syscall.ENOSPC)
	testkit.Equal(t, "mail while it is full", k.use(func(h *Host) error { return errorOf(h.Mailboxes(t.Context())) }), nil)
	for range 2 {
		if err := k.send("refused"); !sqlitefile.IsFull(err) {
			t.Fatalf("got %v; want a full disk", err)
		}
	}
	testkit.NoError(t, os.Remove(filler), k.send("after"))
	testkit.Equal(t, "mail", k.subjectsIn(k.opts.Home), "before after")
}

func TestKeeperBlocksNoOtherCommand(t *testing.T) {
	k := newKeptHome(t)
	testkit.NoError(t, k.send("kept"))
	testkit.Must(k.sendAndAck(5, 100_000))
	testkit.NoError(t, k.use(func(h *Host) error { return errorOf(h.Inbox(t.Context(), "owner", "", true, 1)) }))
	testkit.Equal(t, "a checkpoint is blocked", k.runSQL("PRAGMA wal_checkpoint(TRUNCATE)"), 0)

	k.clock.Advance(time.Hour)
	pruned := testkit.Must(Prune(t.Context(), k.opts, PruneOptions{Age: time.Minute}))
	testkit.Equal(t, "pruned", pruned.Removed, 5)
	testkit.Equal(t, "warning", pruned.Warning, "")
	testkit.NoError(t, k.with(func(h *Host) error { return errorOf(h.Leave(t.Context(), false)) }))
	testkit.NoError(t, k.send("after"))
	testkit.Equal(t, "opens", k.opens.Load(), 1)
}

func TestCancelledUseKeepsTheHomeOpen(t *testing.T) {
	k := newKeptHome(t)
	testkit.NoError(t, k.send("first"))
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	for _, when := range []string{"during the use", "before the use"} {
		err := k.keeper.Use(ctx, func(*Host) error {
			cancel()
			return ctx.Err()
		})
		testkit.ErrorIs(t, "cancelled "+when, err, context.Canceled)
		testkit.NoError(t, k.send("next"))
		testkit.Equal(t, "opens, cancelled "+when, k.opens.Load(), 1)
	}
}
