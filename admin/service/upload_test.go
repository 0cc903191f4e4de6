package service_test

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"math"
	"path/filepath"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/internal/admintest"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay/store/postgres/pgtest"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func uploadOf(content string) admin.UploadAction {
	return admin.UploadAction{Action: admin.Action{Actor: "operator"}, Name: "copy.db", Bytes: int64(len(content)), SHA256: fmt.Sprintf("%x", sha256.Sum256([]byte(content)))}
}

func wantNoUploads(t *testing.T, dir string) {
	t.Helper()
	if left := testkit.Must(filepath.Glob(filepath.Join(dir, ".drill-*"))); len(left) > 0 {
		t.Errorf("got %v; want no uploaded files", left)
	}
}

func TestBeginUploadRefusals(t *testing.T) {
	t.Parallel()
	r := admintest.New(t, admintest.Options{})
	for name, tt := range map[string]struct {
		change func(*admin.UploadAction)
		want   error
	}{
		"no name":          {func(a *admin.UploadAction) { a.Name = "" }, errkind.ErrBadRequest},
		"a path":           {func(a *admin.UploadAction) { a.Name = "../relay.db" }, errkind.ErrBadRequest},
		"an escape code":   {func(a *admin.UploadAction) { a.Name = "\x1b[2J" }, errkind.ErrBadRequest},
		"a long name":      {func(a *admin.UploadAction) { a.Name = strings.Repeat("n", 1025) }, errkind.ErrBadRequest},
		"no actor":         {func(a *admin.UploadAction) { a.Actor = "" }, errkind.ErrBadRequest},
		"a negative size":  {func(a *admin.UploadAction) { a.Bytes = -1 }, errkind.ErrBadRequest},
		"a malformed hash": {func(a *admin.UploadAction) { a.SHA256 = a.SHA256[1:] + "G" }, errkind.ErrBadRequest},
		"a large manifest": {func(a *admin.UploadAction) { a.Manifest = make([]byte, admin.MaxUploadManifest+1) }, errkind.ErrBadRequest},
		"a large file":     {func(a *admin.UploadAction) { a.Bytes = 1 << 55 }, backup.ErrNoSpace},
		"the largest file": {func(a *admin.UploadAction) { a.Bytes = math.MaxInt64 }, errkind.ErrRefused},
	} {
		a := uploadOf("content")
		tt.change(&a)
		if _, err := r.BeginUpload(t.Context(), a); !errors.Is(err, tt.want) {
			t.Errorf("%s: got %v; want %v", name, err, tt.want)
		}
	}
	for _, limited := range []admin.API{admin.ReadOnly(r.Local), admin.WithBackupAccess(r.Local)} {
		_, beginErr := limited.BeginUpload(t.Context(), uploadOf("content"))
		_, writeErr := limited.WriteUpload(t.Context(), admin.UploadPart{Bytes: 1}, strings.NewReader("c"))
		if !errors.Is(beginErr, errkind.ErrRefused) || !errors.Is(writeErr, errkind.ErrRefused) {
			t.Errorf("without full access: got %v and %v; want refusals", beginErr, writeErr)
		}
	}
	wantNoUploads(t, r.Dir)
}

func TestUploadParts(t *testing.T) {
	t.Parallel()
	r, a := admintest.New(t, admintest.Options{}), uploadOf("0123456789")
	id, text := testkit.Must(r.BeginUpload(t.Context(), a)).ID, strings.NewReader
	for _, tt := range []struct {
		name          string
		offset, bytes int64
		content       io.Reader
		want          error
		received      int64
	}{
		{"the first part", 0, 3, text("012 and more"), nil, 3},
		{"a repeated part", 0, 3, text("xxx"), nil, 3},
		{"a gap", 4, 1, text("4"), errkind.ErrBadRequest, 3},
		{"a negative offset", -1, 1, text("x"), errkind.ErrBadRequest, 3},
		{"beyond the end", 3, 8, text("3456789x"), errkind.ErrBadRequest, 3},
		{"a huge part", 3, math.MaxInt64, text("3"), errkind.ErrBadRequest, 3},
		{"a cut part", 3, 7, io.MultiReader(text("34"), iotest.ErrReader(io.ErrUnexpectedEOF)), io.ErrUnexpectedEOF, 5},
		{"a short part", 5, 5, text("5"), nil, 6},
		{"an overlap", 4, 6, iotest.OneByteReader(text("456789")), nil, 10},
		{"a part of a complete file", 0, 10, text("xxxxxxxxxx"), nil, 10},
	} {
		if _, err := r.WriteUpload(t.Context(), admin.UploadPart{ID: id, Offset: tt.offset, Bytes: tt.bytes}, tt.content); !errors.Is(err, tt.want) {
			t.Errorf("%s: got %v; want %v", tt.name, err, tt.want)
		}
		testkit.Equal(t, tt.name, testkit.Must(r.BeginUpload(t.Context(), a)), admin.Upload{ID: id, Received: tt.received})
	}
	testkit.Equal(t, "log entries", len(testkit.Must(r.Log(t.Context(), admin.LogFilter{Op: "upload", Limit: 10}))), 1)
	testkit.Equal(t, "backups", len(testkit.Must(r.Backups(t.Context()))), 0)

	testkit.Equal(t, "the regular drill", r.RunJob(admin.JobDrill, admin.DrillArgs{Upload: id}).Code, "BAD_REQUEST")
	run := r.RunJob(admin.JobDrillFile, admin.DrillArgs{Upload: id})
	testkit.Contains(t, "the drill's result", string(run.Result), `"sha256":"`+a.SHA256)
	testkit.Contains(t, "the drill's failure", run.Detail, "the drill of copy.db (uploaded) failed")
	wantNoUploads(t, r.Dir)
}

func TestUploadWithAnotherHashIsRemoved(t *testing.T) {
	t.Parallel()
	r := admintest.New(t, admintest.Options{})
	id := testkit.Must(r.BeginUpload(t.Context(), uploadOf("content"))).ID
	if _, err := r.WriteUpload(t.Context(), admin.UploadPart{ID: id, Bytes: 7}, strings.NewReader("changed")); !errors.Is(err, errkind.ErrRefused) {
		t.Errorf("got %v; want a refusal", err)
	}
	testkit.Contains(t, "the drill's failure", r.RunJob(admin.JobDrillFile, admin.DrillArgs{Upload: id}).Detail, "another SHA-256")
	wantNoUploads(t, r.Dir)
}

func TestReplicasRefuseUploads(t *testing.T) {
	t.Parallel()
	r := newCluster(t, pgtest.URL(t)).open("a")
	if _, err := r.BeginUpload(t.Context(), uploadOf("content")); !errors.Is(err, errkind.ErrRefused) || !strings.Contains(err.Error(), "different replicas") {
		t.Errorf("got %v; want a refusal", err)
	}
}
