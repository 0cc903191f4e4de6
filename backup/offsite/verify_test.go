package offsite

import (
	"context"
	"errors"
	"testing"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/offsite/s3test"
)

func TestVerifyReportsWhyADownloadIsBad(t *testing.T) {
	r := newRig(t)
	// A prefix that looks like part of the error message must not affect the report.
	r.Folder = NewClient(configOf(r.server)).Folder(Location{s3test.Bucket, backup.ErrBad.Error() + ": relay"}, r.key.Public())
	b, _ := r.upload(100)
	for want, damage := range map[string]func(){
		"its SHA-256 differs from its manifest":  func() { r.server.Put(r.keyOf(b), make([]byte, 100)) },
		"it has 40 bytes, its manifest says 100": func() { r.server.Put(r.keyOf(b), make([]byte, 40)) },
		"its object is missing":                  func() { r.server.Delete(r.keyOf(b)) },
	} {
		damage()
		report, err := r.Verify(t.Context(), b, backup.VerifyOptions{Scratch: t.TempDir()})
		if err != nil || report.File != b.Path || report.Fault() != "download: "+want {
			t.Errorf("got %q for %s and error %v; want %q for %s", report.Fault(), report.File, err, want, b.Path)
		}
	}
}

func TestVerifyErrorNamesTheURL(t *testing.T) {
	r := newRig(t)
	b, _ := r.upload(100)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	_, err := r.Verify(ctx, b, backup.VerifyOptions{Scratch: t.TempDir(), Progress: func(stage string, _, _ int64) {
		if stage == "read" {
			cancel()
		}
	}})
	if want := b.Path + " could not be checked: context canceled"; !errors.Is(err, backup.ErrUnchecked) || err.Error() != want {
		t.Errorf("got %v; want %s", err, want)
	}
}
