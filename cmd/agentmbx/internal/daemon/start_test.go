package daemon

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/agentmbx/agentmbx/admin/alert"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/clitest"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/storage"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/server"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/postgres"
	"github.com/agentmbx/agentmbx/relay/store/postgres/pgtest"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func TestShouldRetryStart(t *testing.T) {
	tests := []struct {
		err           error
		box, platform bool
		why           string
		secret        string
	}{
		{fmt.Errorf("/srv/relay.db: %w", store.ErrFull), true, true, "disk is full", "/srv"},
		{&os.PathError{Op: "write", Path: "/srv/relay.key", Err: syscall.ENOSPC}, true, true, "disk is full", "/srv"},
		{&os.PathError{Op: "mkdir", Path: "/srv", Err: syscall.EDQUOT}, true, true, "disk is full", "/srv"},
		{fmt.Errorf("MBX_RELAY_KEY: %w", relay.ErrKeyFile), false, true, "key is invalid", "MBX"},
		{errkind.Refused(fmt.Errorf("%w: put it back", relay.ErrKeyLost)), false, true, "key is missing", ""},
		{errkind.Refused(store.ErrOtherKey), false, true, "another relay key", ""},
		{errkind.Refused(store.ErrNewerSchema), false, true, "newer version", ""},
		{errkind.Refused(store.ErrNotAStore), false, true, "not a relay store", ""},
		{fmt.Errorf("/srv/relay.db: %w", store.ErrDamaged), false, true, "damaged", "/srv"},
		{errkind.Refused(&sqlite.LockedError{}), false, true, "locked", ""},
		{storage.RestoreError{Err: errkind.NotFound(fmt.Errorf("no backup at /srv/b.db: %w", os.ErrNotExist))}, false, true, "does not exist", "/srv"},
		{storage.RestoreError{Err: fmt.Errorf("/srv/b.db: %w", backup.ErrBad)}, false, true, "failed verification", "/srv"},
		{storage.RestoreError{Err: errkind.Usage(backup.ErrEncrypted)}, false, true, "is encrypted", ""},
		{storage.RestoreError{Err: errkind.Usage(fmt.Errorf("%w: %w", storage.ErrIdentity, os.ErrNotExist))}, false, true, "identity", ""},
		{errkind.Refused(storage.RestoreError{Err: errkind.Refused(backup.ErrNoKey)}), false, true, "key is missing", ""},
		{storage.RestoreError{Err: errkind.Refused(store.ErrOtherKey)}, false, true, "another relay key", ""},
		{storage.RestoreError{Err: backup.ErrNoSpace}, false, true, "not enough disk space", ""},
		{storage.RestoreError{Err: errkind.Refused(store.ErrDamaged)}, false, true, "is damaged", ""},
		{storage.RestoreError{Err: errors.New("anything else in /srv")}, false, true, "cannot be restored", "/srv"},
		{storage.RestoreError{Err: syscall.ENOSPC}, true, true, "disk is full", ""},
		{storage.RestoreError{Err: errors.Join(fmt.Errorf("/srv/b.db: %w", &store.UnavailableError{Reason: "connection refused"}), errors.New("/srv"))}, true, true, "unavailable: connection refused", "/srv"},
		{fmt.Errorf("%w: at /srv", store.ErrUnavailable), true, true, "unavailable", "/srv"},
		{errors.Join(postgres.ErrRejected, store.ErrUnavailable), false, true, "credentials", ""},
		{errkind.Usage(errors.New("a setting")), false, false, "", ""},
		{storage.ErrConfigRestored, false, false, "", ""},
		{&os.PathError{Op: "sync", Path: "/srv/relay.db", Err: syscall.EIO}, false, true, "unexpected", "/srv"},
	}
	for _, tt := range tests {
		t.Run(tt.err.Error(), func(t *testing.T) {
			if _, got := shouldRetryStart(tt.err, false); got != tt.box {
				t.Errorf("off a platform: got %v; want %v", got, tt.box)
			}
			why, got := shouldRetryStart(tt.err, true)
			if got != tt.platform || !strings.Contains(why, tt.why) {
				t.Errorf("on a platform: got %v, %q; want %v and %q", got, why, tt.platform, tt.why)
			}
			if tt.secret != "" && strings.Contains(why, tt.secret) {
				t.Errorf("the public reason leaks details: %q", why)
			}
		})
	}
}

// recordingChannel is an alert channel that keeps the texts it is sent.
type recordingChannel struct{ texts []string }

func (*recordingChannel) Name() string                   { return "ops" }
func (*recordingChannel) To() string                     { return "nowhere" }
func (*recordingChannel) Mark() string                   { return "" }
func (*recordingChannel) Split(m alert.Message) []string { return []string{m.Text} }

func (c *recordingChannel) Send(_ context.Context, _ alert.Message, _ int, text string) error {
	c.texts = append(c.texts, text)
	return nil
}

// A full disk is logged once, although each attempt's error names a different temporary file.
// It also sends one alert, although there is no store yet.
func TestFirstStartOnAFullVolume(t *testing.T) {
	dir := testkit.SmallVolume(t, 2)
	clitest.FillVolume(t, filepath.Join(dir, "stuffing"))
	t.Setenv("TMPDIR", t.TempDir()) // for the record of the alert
	synctest.Test(t, func(t *testing.T) {
		var out bytes.Buffer
		log := slog.New(slog.NewTextHandler(&out, nil))
		front := server.NewFront(server.FrontOptions{Log: log})
		b := &starter{process: &process{}, settings: config.Settings{StoreDir: dir}, log: log, output: new(processLog), adminServer: &adminServer{}, front: front}
		channel := &recordingChannel{}
		b.alerts.Channels = []alert.Channel{channel}
		ctx, stop := context.WithTimeout(t.Context(), time.Hour)
		defer stop()
		b.alarm = newStartAlarm(b.settings, b.alerts, log)
		if up, err := b.startWithRetries(ctx); up != nil || err != nil {
			t.Fatalf("got %v, %v; want it to retry until it is stopped", up, err)
		}
		if len(channel.texts) != 1 || !strings.Contains(channel.texts[0], "the disk is full") {
			t.Errorf("got the alerts %q; want one with the cause", channel.texts)
		}
		if n := strings.Count(out.String(), "cannot start"); n != 1 || !strings.Contains(out.String(), "relay.key") {
			t.Errorf("got %d lines in an hour; want one\n%s", n, out.String())
		}
	})
}

// Retries must not store the alert again, because that opens the store for writing.
func TestKeyMismatchIsRecordedOnce(t *testing.T) {
	dir := t.TempDir()
	created, _, _, err := storage.Locate(config.Settings{StoreDir: dir}).Open(t.Context(), storage.OpenOptions{Progress: func(string) {}, Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	if err := created.Close(); err != nil {
		t.Fatal(err)
	}
	other, err := wire.GenerateKey()
	if err != nil {
		t.Fatal(err)
	}
	for name, value := range map[string]string{"ENVIRONMENT_NAME": "production", "SERVICE_NAME": "relay", "VOLUME_NAME": "data", "VOLUME_MOUNT_PATH": dir} {
		t.Setenv("RAILWAY_"+name, value)
	}
	synctest.Test(t, func(t *testing.T) {
		var out bytes.Buffer
		log := slog.New(slog.NewTextHandler(&out, nil))
		b := &starter{process: &process{}, settings: config.Settings{StoreDir: dir, Key: other.Seed()}, log: log, output: new(processLog), adminServer: &adminServer{}, front: server.NewFront(server.FrontOptions{Log: log})}
		ctx, stop := context.WithTimeout(t.Context(), time.Minute)
		defer stop()
		b.alarm = newStartAlarm(b.settings, b.alerts, log)
		if up, err := b.startWithRetries(ctx); up != nil || err != nil {
			t.Fatalf("got %v, %v; want it to retry until it is stopped", up, err)
		}
		if n := strings.Count(out.String(), "a key-mismatch alert will be sent"); n != 1 {
			t.Errorf("got %d alerts in a minute; want one\n%s", n, out.String())
		}
	})
}

// A replica that cannot write to its folder uses a temporary one, which shows no sign of
// the relay's earlier store.
func TestTemporaryFolderDoesNotHideAStore(t *testing.T) {
	key, err := wire.GenerateKey()
	if err != nil {
		t.Fatal(err)
	}
	url, log := pgtest.URL(t), slog.New(slog.DiscardHandler)
	for file, want := range map[string]string{sqlite.FileName: "migrate --to postgres", "backups/relay.db": "there is a backup"} {
		read := config.Settings{StoreDir: t.TempDir(), DatabaseURL: url, Key: key.Seed()}
		path := filepath.Join(read.StoreDir, file)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte("mail"), 0o600)); err != nil {
			t.Fatal(err)
		}
		b := &starter{process: &process{}, settings: read, configured: read, log: log, output: new(processLog), adminServer: &adminServer{}, front: server.NewFront(server.FrontOptions{Log: log})}
		b.settings.StoreDir = t.TempDir()
		if _, err := b.startOnce(t.Context(), log); cmdutil.ExitCode(err) != cmdutil.CodeRefused || !strings.Contains(err.Error(), want) {
			t.Errorf("with %s: got %v; want a refusal with %q", file, err, want)
		}
	}
}
