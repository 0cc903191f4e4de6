package restore

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/backup"
)

func TestLatestBackup(t *testing.T) {
	type list = []backup.Entry
	// Entries of the same hour are copies of one backup. It is now hour 50.
	entry := func(path string, n int64, hour time.Duration, edits ...func(*backup.Entry)) backup.Entry {
		e := backup.Entry{Path: path, Ours: true, Verified: true, Age: (50 - hour) * time.Hour,
			Receipt: backup.Manifest{File: path, N: n, At: time.Unix(0, 0).Add(hour * time.Hour), SHA256: fmt.Sprint(hour)}}
		for _, edit := range edits {
			edit(&e)
		}
		return e
	}
	failed := func(e *backup.Entry) { e.Verified = false }
	redacted := func(e *backup.Entry) { e.Receipt.Redacted = true }
	foreign := func(e *backup.Entry) { e.Ours, e.Verified = false, false }
	onPeer := func(e *backup.Entry) { e.Ours, e.Problem = false, "on a peer" }
	unreadable := func(e *backup.Entry) { e.Receipt.SHA256, e.Problem = "", "unreadable" }
	for _, c := range []struct {
		name          string
		list          list
		want, wantErr string
	}{
		{"none", nil, "", "no verified backup"},
		{"local copy first", list{entry("/a", 1, 1), entry("s3://b/a", 9, 1)}, "/a", ""},
		{"damaged local copy", list{entry("/b", 2, 2, failed), entry("/a", 1, 1), entry("s3://b/b", 2, 2)}, "s3://b/b", ""},
		{"unusable", list{entry("/c", 3, 3, foreign), entry("/b", 2, 2, failed), entry("/a", 1, 1), entry("/r", 0, 4, redacted)}, "/a", ""},
		{"clock set back", list{entry("/b", 2, 1), entry("/a", 1, 9)}, "/b", ""},
		{"clock set back, not uploaded", list{entry("/b", 2, 1), entry("/a", 1, 9), entry("s3://b/a", 7, 9)}, "/b", ""},
		{"peer with a slow clock", list{entry("/a", 5, 9), entry("s3://b/b", 6, 1), entry("s3://b/a", 5, 9)}, "s3://b/b", ""},
		{"new volume, not uploaded", list{entry("/b", 1, 2), entry("s3://b/a", 9, 1)}, "/b", ""},
		{"named by the operator", list{entry("/a", 1, 1), entry("/mine", 0, 2)}, "/mine", ""},
		{"named in the future", list{entry("/a", 1, 1), entry("/mine", 0, 99)}, "/a", ""},
		{"named latest", list{entry("/a", 1, 2), entry("/latest", 0, 1)}, "/latest", ""},
		{"older on a peer", list{entry("/b", 1, 2), entry("/a", 5, 1, onPeer)}, "/b", ""},
		{"newer on a peer", list{entry("/a", 5, 1), entry("/b", 1, 2, onPeer)}, "", "on a peer"},
		{"unreadable manifest", list{entry("s3://b/b", 2, 2, foreign, unreadable), entry("s3://b/a", 1, 1)}, "", "unreadable"},
		{"bucket down", list{entry("/a", 1, 1), {Path: "s3://b", Ours: true, Problem: "down"}}, "", "down"},
	} {
		got, err := Find(c.list, Latest)
		if got.Path != c.want || (err == nil) != (c.wantErr == "") || !strings.Contains(fmt.Sprint(err), c.wantErr) {
			t.Errorf("%s: got %q, %v; want %q, %q", c.name, got.Path, err, c.want, c.wantErr)
		}
	}
}

func TestSkippedBackups(t *testing.T) {
	type list = []backup.Entry
	// Entries of the same hour are copies of one backup.
	good := func(place string, n int64, hour int) backup.Entry {
		path := fmt.Sprintf("%s/relay-20260101T%02d0000Z-%06d.db", place, hour, n)
		at := time.Date(2026, 1, 1, hour, 0, 0, 0, time.UTC)
		return backup.Entry{Path: path, Ours: true, Verified: true, Receipt: backup.Manifest{File: path, N: n, At: at, SHA256: fmt.Sprint(hour)}}
	}
	bad := func(place string, n int64, hour int) backup.Entry {
		e := good(place, n, hour)
		e.Verified = false
		return e
	}
	const local, bucket = "/b", "s3://b"
	foreign := bad(local, 2, 2)
	foreign.Ours = false
	noManifest := backup.Entry{Path: foreign.Path, Receipt: backup.Manifest{File: foreign.Path, N: 2}}
	for _, c := range []struct {
		name string
		list list
		want int
	}{
		{"older", list{good(local, 2, 2), bad(local, 1, 1)}, 0},
		{"one copy is good", list{bad(local, 2, 2), good(bucket, 7, 2)}, 0},
		{"both copies", list{bad(local, 2, 2), good(local, 1, 1), bad(bucket, 7, 2)}, 1},
		{"only in the bucket", list{good(local, 9, 1), bad(bucket, 2, 2)}, 1},
		{"clock set back", list{bad(local, 2, 1), good(local, 1, 9)}, 1},
		{"another relay's", list{foreign, good(local, 1, 1)}, 0},
		{"damaged manifest", list{noManifest, good(bucket, 7, 1)}, 1},
		{"damaged manifest, good copy", list{noManifest, good(bucket, 7, 2)}, 0},
	} {
		latest, err := Find(c.list, Latest)
		if got := skippedBackups(c.list, latest); err != nil || len(got) != c.want {
			t.Errorf("%s: got %v, %v; want %d", c.name, got, err, c.want)
		}
	}
}
