package backupcmd

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin/describe"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

var listedAt = time.Date(2026, 11, 30, 12, 0, 0, 0, time.UTC)

// copyIn returns a good copy of the backup that was taken hours ago.
func copyIn(folder string, hours, n int64) backup.Entry {
	age := time.Duration(hours) * time.Hour
	at := listedAt.Add(-age)
	path := fmt.Sprintf("%s/relay-%s-%06d.db.age", folder, at.Format("20060102T150405Z"), n)
	m := backup.Manifest{File: path, N: n, At: at, SHA256: fmt.Sprint(hours), Bytes: 2048, Items: 3, Encrypted: true}
	return backup.Entry{Path: path, Age: age, Ours: true, Verified: true, Receipt: m}
}

func TestBackupsOnATerminal(t *testing.T) {
	damaged, foreign, other := copyIn("/b", 3, 2), copyIn("s3://b/k", 4, 5), copyIn("s3://b/old", 9, 1)
	damaged.Verified, damaged.Problem = false, "its file is missing"
	foreign.Verified, foreign.Ours, foreign.Problem = false, false, "another machine wrote it"
	other.Verified, other.Ours, other.Problem = false, false, strings.Repeat("not ours ", 11)+"at all"
	for _, tt := range []struct {
		name string
		list []backup.Entry
		want string
	}{
		{"copies that differ", []backup.Entry{copyIn("/b", 1, 3), damaged, copyIn("/b", 4, 1),
			copyIn("s3://b/k", 1, 8), copyIn("s3://b/k", 2, 7), copyIn("s3://b/k", 3, 6), foreign}, `
TAKEN        STATUS        COPIES        BYTES    ITEMS  NAME
1 hour ago   verified      local+bucket  2.0 KiB  3      relay-20261130T110000Z-000003.db.age
2 hours ago  verified      bucket        2.0 KiB  3      relay-20261130T100000Z-000007.db.age
3 hours ago  BAD COPY      local+bucket  2.0 KiB  3      relay-20261130T090000Z-000002.db.age
  local: its file is missing
  s3://b/k/relay-20261130T090000Z-000006.db.age
4 hours ago  foreign copy  local+bucket  2.0 KiB  3      relay-20261130T080000Z-000001.db.age
  bucket: another machine wrote it
  s3://b/k/relay-20261130T080000Z-000005.db.age
bucket: s3://b/k/
`},
		{"two relay keys", []backup.Entry{other, copyIn("s3://b/k", 1, 8)}, `
TAKEN        STATUS    COPIES  BYTES    ITEMS  ENCRYPTED  NAME
1 hour ago   verified  bucket  2.0 KiB  3      yes        relay-20261130T110000Z-000008.db.age
  s3://b/k/relay-20261130T110000Z-000008.db.age
9 hours ago  foreign   bucket  2.0 KiB  3      yes        relay-20261130T030000Z-000001.db.age
  not ours not ours not ours not ours not ours not ours not ours not ours not ours not ours not ours
  at all
  s3://b/old/relay-20261130T030000Z-000001.db.age
`},
	} {
		d := describe.Describer{TimeFormat: func(at time.Time) string { return display.Relative(at, listedAt) }}
		if got := "\n" + fitBackups(cmdutil.Streams{}, d, tt.list, 100); got != tt.want {
			t.Errorf("%s: got%swant%s", tt.name, got, tt.want)
		}
	}
}

func TestBackupsInAPipe(t *testing.T) {
	local, remote := copyIn("/b", 1, 3), copyIn("s3://b/k", 1, 8)
	local.Receipt.Warning, local.Receipt.AfterRestore = "a warning", true
	remote.Verified, remote.Problem = false, "not verified"
	var out, notes strings.Builder
	testkit.NoError(t, printBackups(cmdutil.Streams{Out: &out, Err: &notes}, []backup.Entry{local, remote, {Path: "/b/odd.db", Problem: "odd"}}))
	testkit.Equal(t, "the list", out.String(), ""+
		"N  TAKEN                 AGE     BYTES    ITEMS  VERIFIED  ENCRYPTED  FILE                                           PROBLEM\n"+
		"3  2026-11-30T11:00:00Z  1h0m0s  2.0 KiB  3      yes       yes        relay-20261130T110000Z-000003.db.age           \n"+
		"8  2026-11-30T11:00:00Z  1h0m0s  2.0 KiB  3      no        yes        s3://b/k/relay-20261130T110000Z-000008.db.age  not verified\n"+
		"-  -                     -       0 B      0      no        no         odd.db                                         odd\n"+
		"The folder and the bucket number their backups separately: compare them by TAKEN, not by N.\n"+
		"WARNING: a warning\n")
	testkit.Equal(t, "the notes", notes.String(), "note: relay-20261130T110000Z-000003.db.age was taken after a restore\n")
}
