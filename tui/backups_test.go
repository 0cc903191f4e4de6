package tui

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/tui/internal/kit"
)

// newServiceWithBucket has seven backups in the bucket, and the newest six in the folder too.
func newServiceWithBucket() *fakeService {
	f := newFullService()
	f.entries = nil
	for i := range f.backups {
		f.backups[i].Receipt.SHA256 = strings.Repeat(string(rune('a'+i)), 64)
		f.backups[i].Verified, f.backups[i].Problem = true, ""
	}
	f.backups = slices.Concat(f.backups[:6], kit.Map(f.backups, inBucket))
	return f
}

// rowsOf returns the words of each line of the view that has text.
func (s *driver) rowsOf(text string) (rows []string) {
	for line := range strings.SplitSeq(s.view(), "\n") {
		if strings.Contains(line, text) {
			rows = append(rows, strings.Join(strings.Fields(strings.Trim(line, "│▸ ")), " "))
		}
	}
	return rows
}

func TestBackupIsOneRow(t *testing.T) {
	t.Parallel()
	f := newServiceWithBucket()
	f.backups[7].Verified, f.backups[7].Problem = false, "it has changed"
	f.backups = slices.Delete(f.backups, 2, 3) // removed from the folder to free space
	passed, failed := drillFixture(true), drillFixture(false)
	passed.File, passed.SHA256 = f.backups[5].Path, f.backups[5].Receipt.SHA256
	failed.File, failed.SHA256 = "/data/another-name.db", f.backups[1].Receipt.SHA256
	f.entries = []admin.LogEntry{{ID: 2, Op: "drill", Receipt: mustJSON(passed)}, {ID: 1, Op: "drill", Receipt: mustJSON(failed)}}

	s := newDriver(t, f)
	s.resize(80, 30)
	s.press("5").sees("Backups (7)").inOrder("Drills (2)", "passed", "1.42s", "bucket", "FAILED", "local", "same items")
	testkit.Equal(t, "the rows", strings.Join(s.rowsOf(" MiB "), "\n"), strings.Join([]string{
		"12h00m verified local+bucket passed 41 MiB 12,345 39 …000070",
		"! 1d12h BAD COPY local+bucket FAILED 41 MiB 12,345 39 …000069",
		"2d12h verified bucket no 41 MiB 12,345 39 …000075",
		"3d12h verified local+bucket no 41 MiB 12,345 39 …000067",
		"4d12h verified local+bucket no 41 MiB 12,345 39 …000066",
		"5d12h verified local+bucket no 41 MiB 12,345 39 …000065",
		"6d12h verified bucket no 41 MiB 12,345 39 …000071",
	}, "\n"))
	s.press("j").sees("bucket: it has changed").press("enter").sees("BAD COPY: bucket: it has changed", "off-site", "restore "+f.backups[1].Path).press("esc")
	s.command("backups 000077").sees("Backups (1)", "…000070")
	s.press("o", "j", "enter").sees("FAIL  same items")
}

// Whatever else a row has to show, it keeps its counts and the number in its file name.
func TestBackupsKeepTheirCounts(t *testing.T) {
	t.Parallel()
	f := newServiceWithBucket()
	for i := range f.backups {
		b := &f.backups[i]
		b.Path += ".age"
		b.Receipt.Items, b.Receipt.Enrolments, b.Receipt.AfterRestore = 1_234_567, 10_000, true
	}
	f.backups[7].Verified, f.backups[7].Problem = false, strings.Repeat("it has changed ", 9)
	s := newDriver(t, f).press("5")
	for _, size := range append([][2]int{{80, 24}, {100, 30}, {140, 40}}, supportedSizes...) {
		s.resize(size[0], size[1])
		s.inOrder("ITEMS", "HOSTS", "FILE", "1,234,567", "10,000", "000070", "1,234,567", "10,000", "000069")
	}
}

func TestBucketThatCannotBeListed(t *testing.T) {
	t.Parallel()
	f := newServiceWithBucket()
	f.backups = append(f.backups[:6], backup.Entry{Path: showcaseBucket, Ours: true, Problem: "the bucket does not respond"})
	newDriver(t, f).press("5").inOrder("INVALID", "bucket", "verified", "local", "the bucket does not respond")
}

// The drill of the newest backup is the job that "agentmbx relay drill" runs, which reads the bucket.
func TestActionsChooseACopy(t *testing.T) {
	t.Parallel()
	list := newServiceWithBucket().backups
	onFile := func(job string, at int) string {
		return "start " + job + ` by cli:test confirm=false args={"file":"` + list[at].Path + `"}`
	}
	for keys, want := range map[string]string{
		"d y":                "start drill by cli:test confirm=false args=",
		"j d y":              onFile("drill-file", 7),
		"d up local enter y": onFile("drill-file", 0),
		"v y":                onFile("verify", 0),
		"v up bucket down y": onFile("verify", 6),
		"G v y":              onFile("verify", 12),
	} {
		newDriver(t, newServiceWithBucket()).press("5").press(strings.Fields(keys)...).assertCalls(want).sees("█████░░░░░░░░░░░░░░░  25% copying")
	}
	newDriver(t, newServiceWithBucket()).press("5", "d").sees(filepath.Base(list[6].Path)).press("up", "tape", "enter", "y").sees("copy: ", "local").assertCalls()
}

func TestDrillReportsAreReadOnlyWhenThereIsANewOne(t *testing.T) {
	t.Parallel()
	f := withFailedDrill()
	s := newDriver(t, f).press("5").sees("Drills (12)")
	first := f.logBytesServed
	if s.advance(time.Minute); (f.logBytesServed-first)*4 > first {
		t.Errorf("a refresh read %d bytes of the log; want much less than the first load's %d", f.logBytesServed-first, first)
	}
	f.entries = slices.Insert(f.entries, 0, admin.LogEntry{ID: 501, At: clock, Op: "drill", Receipt: []byte(`{"checks":7}`)})
	s.advance(time.Minute).sees("Drills (13)", "report: it cannot be read")
}

func TestBackupOnAnotherReplica(t *testing.T) {
	t.Parallel()
	f := newServiceWithBucket()
	f.backups = f.backups[:2]
	f.backups[0].Ours, f.backups[0].Problem = false, "it is in the folder of the replica web-2"
	f.backups[1].Ours, f.backups[1].Verified, f.backups[1].Problem = false, false, "it belongs to another relay"
	s := newDriver(t, f).press("5").inOrder("verified", "replica", "foreign", "local")
	s.press("R").sees("replica web-2: restore it there").press("enter").sees("use the machine of that replica").lacks("Do not restore")
	s.press("esc", "j", "enter").sees("Do not restore")
}

func TestBackupFromBeforeARekey(t *testing.T) {
	t.Parallel()
	f := newServiceWithBucket()
	f.backups = []backup.Entry{f.backups[3], f.backups[6]} // a wrong clock has dated the former key's later
	f.backups[1].FormerKey = true
	s := newDriver(t, f).press("5").inOrder("verified", "local", "before rekey", "bucket")
	s.press("j", "enter").sees("from before a rekey", "restore "+f.backups[1].Path[:10]).lacks("Do not restore")
	s.press("R").lacks("only a verified backup")
}
