package tui

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"filippo.io/age"
	tea "github.com/charmbracelet/bubbletea"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/health"
	"github.com/agentmbx/agentmbx/admin/service"
	"github.com/agentmbx/agentmbx/admin/service/servicetest"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/restore"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// scriptedRestore stands in for the process that restarts. The admin service around it is real;
// TestFrontEndsAgree restores a real store.
type scriptedRestore struct {
	*realRelay
	planned   chan admin.RestoreAction
	planErr   error
	preview   *restore.Receipt // nil means a small one
	restarted chan func(restore.Receipt, error)
	discarded chan struct{}
}

func newScriptedRestore(t *testing.T, change ...func(*service.Options)) *scriptedRestore {
	s := &scriptedRestore{planned: make(chan admin.RestoreAction, 9), restarted: make(chan func(restore.Receipt, error), 9), discarded: make(chan struct{}, 9)}
	s.realRelay = newRealRelay(t, append([]func(*service.Options){func(o *service.Options) {
		servicetest.ProcessOf(o).OnSetup, servicetest.ProcessOf(o).Has.Restores = showcaseSetup, &service.Restores{}
		servicetest.ProcessOf(o).OnPlanRestore = func(_ context.Context, _ string, a admin.RestoreAction, _ func(string, int64, int64)) (service.RestorePlan, error) {
			s.planned <- a
			return s, s.planErr
		}
	}}, change...)...)
	s.press("5", "b", "y").sees("verified")
	return s
}

func (s *scriptedRestore) Preview() restore.Receipt {
	if s.preview != nil {
		return *s.preview
	}
	return restore.Receipt{Source: "the-backup.db", NewerMail: 7, Warnings: []string{"the bucket was not reached"}}
}
func (s *scriptedRestore) Check(context.Context) error { return nil }
func (s *scriptedRestore) Discard()                    { s.discarded <- struct{}{} }
func (s *scriptedRestore) Restart(_ string, done func(restore.Receipt, error)) {
	s.restarted <- done
}

// confirm types the relay's name, and returns once the relay is restarting. finish ends the
// restart, and lets the TUI see its outcome.
func (s *scriptedRestore) confirm() (finish func(restore.Receipt, error)) {
	s.t.Helper()
	write, outcome := s.press("up").types("bad deploy").press("enter").types("relay.example.org").pressLate("enter"), make(chan tea.Msg)
	go func() { outcome <- write() }()
	done := testkit.Receive(s.t, "the restart", s.restarted)
	return func(r restore.Receipt, err error) {
		done(r, err)
		s.send(testkit.Receive(s.t, "the outcome", outcome))
	}
}

func TestRestore(t *testing.T) {
	t.Parallel()
	s := newScriptedRestore(t)
	plan := s.pressLate("R")
	s.types("relay.example.org").press("enter").sees("there is no plan yet").press("ctrl+u").runCmd(plan)
	s.inOrder("to the backup of", "at least 7 left out", "! the bucket was not reached", "type relay.example.org", "on relay relay.example.org").fits()
	s.lacks("the-backup.db").press("ctrl+o").inOrder("the bucket was not reached", "the-backup.db").lacks("nothing was changed").press("ctrl+o")
	s.types("restore").press("enter").sees("type relay.example.org to confirm").press("ctrl+u")
	if a := <-s.planned; a.Force || a.DryRun || len(s.restarted) > 0 {
		t.Fatalf("got %+v and %d restarts; want a plain plan that still waits", a, len(s.restarted))
	}

	finish := s.confirm()
	s.advance(time.Second).sees("RESTORING", "restoring: ").claimsNoHealth()
	s.command("ctx " + s.app.options.Where).sees("not switched").press("esc")
	if s.pressLate("q") != nil {
		t.Error("q ended the program during the restore")
	}
	s.sees("still restoring")
	finish(restore.Receipt{Source: "the-backup.db", To: "new-epoch", Rollback: "/data/before.db", Undo: "the relay's own command"}, nil)
	var copied string
	copyTo(&copied)(&s.app.options)
	s.lacks("new-epoch").press("ctrl+o").sees("new-epoch").lacks("own command").press("ctrl+o")
	s.sees("✓ restored", "To go back").lacks("RESTORING").lacks("own command").fits().press("y")
	testkit.Equal(t, "the copied command", copied, "agentmbx relay restore /data/before.db --restart --store-dir "+s.dir)
	s.press("esc").sees("[5 Backups]", "healthy")
	if got := s.lastLogEntry("restore-request"); !strings.Contains(got, "bad deploy") || !strings.Contains(got, "cli:test") {
		t.Errorf("got %s; want the actor and the reason", got)
	}
}

func TestRestoreThatIsCancelled(t *testing.T) {
	t.Parallel()
	s := newScriptedRestore(t)
	s.press("enter", "R").sees("to the backup of").press("esc").sees("cancelled: nothing was changed")
	testkit.Receive(t, "the relay to discard the plan", s.discarded)

	plan := s.pressLate("R")
	s.press("esc").runCmd(plan)
	s.lacks("to the backup of").lacks("✗")
	testkit.Equal(t, "restarts", len(s.restarted), 0)
}

func TestRestoreThatFails(t *testing.T) {
	t.Parallel()
	s := newScriptedRestore(t)
	s.planErr = fmt.Errorf("%w: it is truncated", backup.ErrBad)
	s.press("R").sees("✗ the backup failed a check:").reads("it is truncated").lacks("type relay")

	s.planErr, s.app.options.Unsent = nil, func(err error) bool { return admin.Kind(err) != "" }
	s.press("R")
	s.confirm()(restore.Receipt{}, errkind.Errorf(errkind.ErrRefused, "the disk is full"))
	s.sees("The restore failed", "the disk is full; the relay serves its old store").lacks("nothing was changed").lacks("✓")
}

func TestRestoreWithWarnings(t *testing.T) {
	t.Parallel()
	s := newScriptedRestore(t)
	s.press("R")
	s.confirm()(restore.Receipt{Source: "the-backup.db", Warnings: []string{"revocations may be missing"}}, nil)
	s.inOrder("! restored, with 1 warning", "revocations may be missing").lacks("✓").lacks("To go back")
}

func TestRestoreIsNotOffered(t *testing.T) {
	t.Parallel()
	s := newScriptedRestore(t)
	newDriver(t, admin.ReadOnly(s.local)).press("1", "5").lacks("R restore").press("R").sees("read-only").press("t").lacks("press R")
	newDriver(t, newFullService()).press("5", "R").sees("cannot restore while it runs").press("t").sees("stop the relay").lacks("press R")
	newDriver(t, newFullService()).press("5", "G", "k").sees("INVALID").press("R").sees("only a verified backup")
	testkit.Equal(t, "plans", len(s.planned), 0)
}

func TestRestoreAsksForTheIdentity(t *testing.T) {
	t.Parallel()
	identity := testkit.AgeIdentity()
	key, file := identity.String(), filepath.Join(t.TempDir(), "identity.txt")
	testkit.NoError(t, os.WriteFile(file, []byte("\ufeff# from Notepad\r\n"+key+"\r\n"), 0o600))
	s := newScriptedRestore(t, func(o *service.Options) { o.Backups.Recipients = []age.Recipient{identity.Recipient()} })
	for _, tt := range []struct{ file, key, refusal string }{
		{file: file},
		{key: strings.ToLower(key)},
		{refusal: "either the file or the key"},
		{file: file + "x", refusal: "read the age identity"},
		{file: key, refusal: "not the key itself"},
		{key: key[:40], refusal: "not an age identity"},
	} {
		s.press("5", "R").sees("The backup is encrypted").types(tt.file).press("enter").types(tt.key).fits()
		if tt.key != "" {
			s.sees("••••").lacks(tt.key[16:30])
		}
		s.press("enter", "y").sees(cmp.Or(tt.refusal, "to the backup of")).lacks(key[16:30]).press("esc")
		if tt.refusal == "" && !strings.Contains(strings.ToUpper((<-s.planned).Identity), key) {
			t.Errorf("%+v: the relay did not get the identity", tt)
		}
	}
	testkit.Equal(t, "plans with a refused identity", len(s.planned), 0)
}

// damagedRelay reports a damaged store, and cannot read its log.
type damagedRelay struct{ *service.Local }

func (r damagedRelay) Status(ctx context.Context) (admin.Status, error) {
	st, err := r.Local.Status(ctx)
	st.Conditions = []admin.Condition{{ID: "store-damaged", Severity: health.Critical, Text: "the database is damaged"}}
	st.Problems = admin.ProblemsOf(st.Conditions)
	return st, err
}

func (r damagedRelay) Conditions(ctx context.Context) ([]admin.Condition, error) {
	st, err := r.Status(ctx)
	return st.Conditions, err
}

func (damagedRelay) Overview(context.Context) (admin.Overview, error) {
	return admin.Overview{}, errors.New("the database is malformed")
}

func (damagedRelay) Log(context.Context, admin.LogFilter) ([]admin.LogEntry, error) {
	return nil, errors.New("the database is malformed")
}

func TestRestoreOverADamagedStore(t *testing.T) {
	t.Parallel()
	s := newScriptedRestore(t)
	newDriver(t, damagedRelay{s.local}).press("5").sees("verified", "Cannot load: the database is malformed").
		press("R").sees("the store is damaged, so this restore is forced", "To confirm, type")
	testkit.Equal(t, "force", (<-s.planned).Force, true)
}

func TestRestorePlanWithManyWarningsFits(t *testing.T) {
	t.Parallel()
	s := newScriptedRestore(t)
	s.preview = &restore.Receipt{Rollback: "old.db", LostHosts: new(int64(900)), LostHostNames: []string{strings.Repeat("全\x1b[2J", 50)}}
	texts := []string{"899 more", "not possible", "ALL hosts"}
	for i := range 6 {
		texts = append(texts, fmt.Sprint("! problem-", i))
		s.preview.Warnings = append(s.preview.Warnings, fmt.Sprintf("problem-%d %s the-middle %[2]s", i, strings.Repeat("word ", 40)))
	}
	s.resize(80, 24)
	s.press("R").inOrder(texts...).sees("press ctrl+o", "confirm:").lacks("scrolls").lacks("the-middle").fits()
	s.press("ctrl+o").sees("the-middle", "scrolls").fits()
}

func TestReplacedStoresThatCannotBeRestored(t *testing.T) {
	t.Parallel()
	s := newScriptedRestore(t)
	dir := filepath.Join(s.dir, "rollback")
	testkit.NoError(t, os.MkdirAll(dir, 0o700))
	for name, why := range map[string]string{"relay-20200101T000000Z-unread.db": "is damaged", "before-upgrade-schema7-x.db": "previous release"} {
		testkit.NoError(t, os.WriteFile(filepath.Join(dir, name), nil, 0o600))
		s.command("backups "+name).press("r").sees("Backups (1)", "rollback").press("R").reads(why).press("v").reads("not a backup")
		s.press("d").sees("the newest verified backup").press("esc", "enter").reads(why).lacks("press R").press("esc")
	}
	testkit.Equal(t, "plans", len(s.planned), 0)
}
