package backup

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"io"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"filippo.io/age"

	"github.com/agentmbx/agentmbx/backup/internal/backuptest"
	"github.com/agentmbx/agentmbx/backup/internal/fileio"
	"github.com/agentmbx/agentmbx/backup/internal/space"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// A backup is verified before it is encrypted, so it is listed as verified without an
// identity. Verifying it with an identity leaves no decrypted copy.
func TestEncrypted(t *testing.T) {
	s := backuptest.FilledStore(t, t.TempDir())
	f := folderOf(t, s)
	mine, second, stranger := backuptest.NewIdentity(t), backuptest.NewIdentity(t), backuptest.NewIdentity(t)
	f.Recipients = []age.Recipient{mine.Recipient(), second.Recipient()}
	r := takeBackup(t, f, s)
	if want := []string{"relay-20261130T031700Z-000001.db.age", "relay-20261130T031700Z-000001.db.age.json"}; !reflect.DeepEqual(backuptest.NamesIn(t, f.Dir), want) {
		t.Errorf("got %v; want %v", backuptest.NamesIn(t, f.Dir), want)
	}
	if !r.Encrypted || r.PlainSHA256 == r.SHA256 || r.PlainBytes >= r.Bytes || !strings.Contains(r.Restore, "--identity") {
		t.Errorf("got %+v; want both hashes and a command with an identity", r)
	}
	b := string(backuptest.ReadFile(t, r.File))
	if !strings.HasPrefix(b, ageHeader) || strings.Contains(b, "SQLite") || strings.Contains(b, "item-") {
		t.Error("the file is not encrypted")
	}
	list, err := f.List(t.Context())
	if err != nil || len(list) != 1 || !list[0].Verified {
		t.Errorf("got %+v, %v; want one that was verified when it was made", list, err)
	}

	scratch := t.TempDir()
	report, err := Verify(t.Context(), r.File, VerifyOptions{Key: backuptest.RelayKey, Scratch: scratch})
	if !errors.Is(err, ErrEncrypted) || report.Good || report.SHA256 != r.SHA256 || failedChecks(report) != "" || len(report.Checks) != 3 {
		t.Errorf("without an identity: got %+v, %v; want ErrEncrypted, and size and hash looked at", report, err)
	}
	bare := filepath.Join(t.TempDir(), "renamed.bin") // encryption is detected by the header, not the name
	for name, c := range map[string]struct {
		ids   []age.Identity
		path  string
		spoil func(path string)
		want  string
		says  string
	}{
		"its identity":                   {[]age.Identity{stranger, mine}, r.File, nil, "", ""},
		"the second identity":            {[]age.Identity{second}, r.File, nil, "", ""},
		"alone, under another name":      {[]age.Identity{mine}, bare, func(string) {}, "", ""},
		"another identity":               {[]age.Identity{stranger}, r.File, nil, "decrypt", "none of the given age identities"},
		"cut off":                        {[]age.Identity{mine}, bare, func(p string) { backuptest.TruncateFile(t, p, r.Bytes-70_000) }, "decrypt", ""},
		"cut off at a chunk":             {[]age.Identity{mine}, bare, func(p string) { backuptest.TruncateFile(t, p, r.Bytes-r.Bytes%65552) }, "decrypt", ""},
		"cut off in its header":          {[]age.Identity{mine}, bare, func(p string) { backuptest.TruncateFile(t, p, 60) }, "decrypt", ""},
		"one byte of it changed":         {[]age.Identity{mine}, bare, func(p string) { backuptest.Flip(t, p, 100_000, 1) }, "decrypt", "damaged"},
		"one byte of its header changed": {[]age.Identity{mine}, bare, func(p string) { backuptest.Flip(t, p, 60, 1) }, "decrypt", ""},
		"something after its end":        {[]age.Identity{mine}, bare, func(p string) { backuptest.WriteFile(t, p, append(backuptest.ReadFile(t, p), 1)) }, "decrypt", "damaged"},
		"text that is encrypted": {[]age.Identity{mine}, bare, func(p string) {
			plain := filepath.Join(t.TempDir(), "plain")
			backuptest.WriteFile(t, plain, []byte(strings.Repeat("text ", 1000)))
			sum := fileio.NewDigest()
			_, _ = sum.Write(backuptest.ReadFile(t, plain))
			_ = os.Remove(p)
			if _, err := (encryption{recipients: f.Recipients, sum: sum.Hex(), progress: func(int64, int64) {}}).encryptFile(t.Context(), p, plain); err != nil {
				t.Fatal(err)
			}
		}, "store", "after decryption: not an agentmbx relay store"},
	} {
		t.Run(name, func(t *testing.T) {
			if c.spoil != nil {
				backuptest.WriteFile(t, bare, []byte(b))
				c.spoil(bare)
			}
			report, err := Verify(t.Context(), c.path, VerifyOptions{Key: backuptest.RelayKey, Identities: c.ids, Scratch: scratch})
			if err != nil || failedChecks(report) != c.want || report.Good != (c.want == "") || !strings.Contains(report.Fault(), c.says) {
				t.Errorf("got %+v, %v; want failures %q with %q", report, err, c.want, c.says)
			}
			// Only a backup for another identity may still be intact, so only its error omits
			// "not a good backup".
			if lockedOut := name == "another identity"; report.onlyUnopened() != lockedOut || err == nil && !report.Good && strings.Contains(report.Err().Error(), ErrBad.Error()) == lockedOut {
				t.Errorf("got unopened %v, %v; want %v", report.onlyUnopened(), report.Err(), lockedOut)
			}
			if strings.Contains(report.Fault(), scratch) {
				t.Errorf("got %q; want no word of the scratch copy", report.Fault())
			}
			if got := backuptest.NamesIn(t, scratch); got != nil {
				t.Errorf("got %v in the scratch folder; want nothing", got)
			}
		})
	}

	swept := *f
	swept.Dir = scratch
	ctx, stop := context.WithCancel(t.Context())
	_, err = Verify(ctx, r.File, VerifyOptions{Key: backuptest.RelayKey, Identities: []age.Identity{mine}, Scratch: scratch, Progress: func(stage string, _, _ int64) {
		if stage == "decrypt" {
			if err := swept.SweepPartials(); err != nil || len(backuptest.NamesIn(t, scratch)) != 1 {
				t.Errorf("swept while it is used: got %v, %v; want it to stay", backuptest.NamesIn(t, scratch), err)
			}
			stop()
		}
	}})
	if !errors.Is(err, context.Canceled) || backuptest.NamesIn(t, scratch) != nil {
		t.Errorf("stopped: got %v, %v left; want nothing left", err, backuptest.NamesIn(t, scratch))
	}
	if _, err := Verify(t.Context(), r.File, VerifyOptions{Identities: []age.Identity{mine}, Scratch: filepath.Join(scratch, "none")}); err == nil {
		t.Error("no scratch folder: got nil; want an error")
	}
}

// An encrypted backup to a named file gets exactly that name.
func TestEncryptedToAFile(t *testing.T) {
	s := backuptest.FilledStore(t, t.TempDir())
	f := folderOf(t, s)
	id := backuptest.NewIdentity(t)
	f.Recipients = []age.Recipient{id.Recipient()}
	dir := t.TempDir()
	r, err := f.Create(t.Context(), s, filepath.Join(dir, "mine.age"), nil)
	if err != nil || !reflect.DeepEqual(backuptest.NamesIn(t, dir), []string{"mine.age", "mine.age.json"}) {
		t.Errorf("got %+v, %v, %v; want one file and its receipt", r, err, backuptest.NamesIn(t, dir))
	}
	if report, err := Verify(t.Context(), r.File, VerifyOptions{Key: backuptest.RelayKey, Identities: []age.Identity{id}}); err != nil || !report.Good {
		t.Errorf("got %+v, %v; want it good", report, err)
	}
}

func TestEncryptedBackupNeedsSpaceForOneCopy(t *testing.T) {
	s := backuptest.FilledStore(t, t.TempDir())
	f := folderOf(t, s)
	f.Recipients = []age.Recipient{backuptest.NewIdentity(t).Recipient()}
	z, err := s.Size(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	f.Free = func(string) (int64, error) { return z.Data + z.Log + space.Reserved(0), nil }
	f.onStep = func(name string) {
		if got := backuptest.NamesIn(t, f.Dir); name == "encrypting" && len(got) != 1 {
			t.Errorf("got %v while encrypting; want one file", got)
		}
	}
	takeBackup(t, f, s)
}

func TestEncryptInPlace(t *testing.T) {
	id := backuptest.NewIdentity(t)
	for _, size := range []int{1, 64 << 10, 256<<10 - 1, 256 << 10, 256<<10 + 1, 3*mib + 7} {
		plain := make([]byte, size)
		rand.Read(plain)
		path := filepath.Join(t.TempDir(), "backup")
		backuptest.WriteFile(t, path, plain)
		e := encryption{recipients: []age.Recipient{id.Recipient()}, sum: wire.HashHex(plain), progress: func(int64, int64) {}}
		if _, err := e.encryptFile(t.Context(), path, path); err != nil {
			t.Fatal(err)
		}
		r, err := age.Decrypt(bytes.NewReader(backuptest.ReadFile(t, path)), id)
		if err != nil {
			t.Fatal(err)
		}
		if got, err := io.ReadAll(r); err != nil || !bytes.Equal(got, plain) {
			t.Errorf("%d bytes: got %d other bytes, %v", size, len(got), err)
		}
	}
}
