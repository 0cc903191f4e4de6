package backup

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"filippo.io/age"

	"github.com/agentmbx/agentmbx/backup/internal/backuptest"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// The steps at which a test can kill a backup. Steps such as "copying" occur repeatedly.
var (
	createSteps = []string{"copy", "copying", "verify", "verify read", "verify check", "verify items", "write receipt", "name file", "sync file",
		"name receipt", "sync receipt"}
	fileSteps    = []string{"remove note"} // only for a backup to a named file
	encryptSteps = []string{"encrypt", "encrypting", "remove plain copy"}
	pruneSteps   = []string{"set receipt aside", "sync receipt aside", "remove file", "sync removal", "remove receipt"}
)

// crashFolder returns a Folder that kills the process when it reaches step for the nth time.
func crashFolder(dir, step string, n int, recipient string) (*Folder, error) {
	f := &Folder{Dir: filepath.Join(dir, "backups"), StoreDir: dir, Key: backuptest.RelayKey, Keep: 2, Compress: true, Version: "test", Now: time.Now, onStep: backuptest.KillAt(step, n)}
	var err error
	f.Recipients, err = ParseRecipients(recipient)
	return f, err
}

// createChild takes one backup. Its arguments are the store's folder, the file, the step to
// die at, the occurrence of that step, and the recipient.
func createChild(args []string) error {
	n, _ := strconv.Atoi(args[3])
	f, err := crashFolder(args[0], args[2], n, args[4])
	if err != nil {
		return err
	}
	s, err := sqlite.Open(context.Background(), sqlite.Options{Dir: args[0], LockWait: 10 * time.Second})
	if err != nil {
		return err
	}
	_, err = f.Create(context.Background(), s, args[1], nil)
	return err
}

// pruneChild prunes backups. Its arguments are the store's folder, the step to die at, and
// the occurrence of that step.
func pruneChild(args []string) error {
	n, _ := strconv.Atoi(args[2])
	f, err := crashFolder(args[0], args[1], n, "")
	if err != nil {
		return err
	}
	_, err = f.Prune(context.Background())
	return err
}

// crashedFolder inspects a backup folder after a process was killed.
type crashedFolder struct {
	f    *Folder
	ids  []age.Identity
	good map[string]bool // hashes of verified files, which need no second verification
}

// checkListed checks that every listed backup is intact and that the newest has at least the
// given number. It returns their numbers, newest first.
func (c crashedFolder) checkListed(t *testing.T, newest int64) (numbers []int64) {
	t.Helper()
	list, err := c.f.List(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range list {
		if !e.Verified {
			t.Errorf("got %+v; want no entry that is not a backup", e)
			continue
		}
		hash := wire.HashHex(backuptest.ReadFile(t, e.Path))
		if hash != e.Receipt.SHA256 || !c.good[hash] {
			r, err := Verify(t.Context(), e.Path, VerifyOptions{Key: backuptest.RelayKey, Identities: c.ids, Scratch: t.TempDir()})
			if err != nil || !r.Good {
				t.Errorf("%s counts and is bad: %+v, %v", e.Path, r, err)
			}
			c.good[hash] = true
		}
		numbers = append(numbers, e.Receipt.N)
	}
	if len(numbers) == 0 || numbers[0] < newest {
		t.Errorf("got backups %v; want number %d at least", numbers, newest)
	}
	return numbers
}

// checkSwept sweeps the folder and checks that only listed backups and their manifests remain.
func (c crashedFolder) checkSwept(t *testing.T) {
	t.Helper()
	if err := c.f.SweepPartials(); err != nil {
		t.Fatal(err)
	}
	list, err := c.f.List(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	var want []string
	for _, e := range list {
		want = append(want, filepath.Base(e.Path), filepath.Base(e.Path)+".json")
	}
	slices.Sort(want)
	if got := backuptest.NamesIn(t, c.f.Dir); !slices.Equal(got, want) {
		t.Errorf("got %v; want %v: nothing half-done", got, want)
	}
}

// TestCrashCreate kills a process at each step of a numbered backup, with and without
// encryption. The newest verified backup must stay intact, no incomplete backup may be
// listed, and the next backup must succeed.
//
//test:crash
func TestCrashCreate(t *testing.T) {
	backuptest.SkipUnlessCrashRun(t)
	t.Parallel()
	id := backuptest.NewIdentity(t)
	for _, recipient := range []string{"", id.Recipient().String()} {
		steps := createSteps
		if recipient != "" {
			steps = slices.Concat(createSteps, encryptSteps)
		}
		dir := t.TempDir()
		if err := backuptest.FilledStore(t, dir).Close(); err != nil {
			t.Fatal(err)
		}
		f, err := crashFolder(dir, "", 0, recipient)
		if err != nil {
			t.Fatal(err)
		}
		c := crashedFolder{f, []age.Identity{id}, map[string]bool{}}
		backuptest.RunChild(t, "create", dir, "", "", "0", recipient)
		newest := c.checkListed(t, 1)[0]
		for round := range backuptest.Rounds() {
			for _, step := range steps {
				n := 1
				if strings.HasSuffix(step, "ing") {
					n = 1 + rand.IntN(2)
				}
				when := fmt.Sprintf("round %d, encrypted %v, killed at %s, time %d", round, recipient != "", step, n)
				if !backuptest.RunChild(t, "create", dir, "", step, fmt.Sprint(n), recipient) {
					if n == 1 {
						t.Fatalf("%s: it was not killed", when)
					}
				}
				numbers := c.checkListed(t, newest)
				c.checkSwept(t)
				// If the backup already had its final name, the sweep completes it.
				after := c.checkListed(t, newest)
				if got := after[0] - numbers[0]; got < 0 || got > 1 {
					t.Errorf("%s: got numbers %v, then %v; want at most one more", when, numbers, after)
				}
				if backuptest.RunChild(t, "create", dir, "", "", "0", recipient) {
					t.Fatalf("%s: the next backup was killed", when)
				}
				if numbers = c.checkListed(t, after[0]+1); numbers[0] != after[0]+1 {
					t.Errorf("%s: got number %d; want %d", when, numbers[0], after[0]+1)
				}
				newest = numbers[0]
				if _, err := c.f.Prune(t.Context()); err != nil {
					t.Fatal(err)
				}
				c.checkSwept(t)
				if t.Failed() {
					t.Fatal(when)
				}
			}
		}
	}
}

// TestCrashCreateToAFile kills a process at each step of a backup to a named file.
// Repeating the command must either succeed or find a complete backup.
//
//test:slow crash
func TestCrashCreateToAFile(t *testing.T) {
	backuptest.SkipUnlessCrashRun(t)
	t.Parallel()
	dir := t.TempDir()
	if err := backuptest.FilledStore(t, dir).Close(); err != nil {
		t.Fatal(err)
	}
	id := backuptest.NewIdentity(t)
	for round := range backuptest.Rounds() {
		for _, recipient := range []string{"", id.Recipient().String()} {
			steps := slices.Concat(createSteps, fileSteps)
			if recipient != "" {
				steps = slices.Concat(steps, encryptSteps)
			}
			for _, step := range steps {
				when := fmt.Sprintf("round %d, encrypted %v, killed at %s", round, recipient != "", step)
				out := t.TempDir()
				file := filepath.Join(out, "mine.age")
				if !backuptest.RunChild(t, "create", dir, file, step, "1", recipient) {
					t.Fatalf("%s: it was not killed", when)
				}
				if recipient != "" {
					wantNoPlaintext(t, out)
				}
				if round%2 == 0 { // simulate a relay start before the next backup
					f, err := crashFolder(dir, "", 0, "")
					if err != nil {
						t.Fatal(err)
					}
					if err := f.SweepPartials(); err != nil {
						t.Errorf("%s: sweep: %v", when, err)
					}
					if got := backuptest.NamesIn(t, out); len(got) > 0 && !slices.Equal(got, []string{"mine.age", "mine.age.json"}) {
						t.Errorf("%s: got %v after the sweep; want nothing, or a backup", when, got)
					}
					if got := backuptest.NamesIn(t, f.Dir); len(got) > 0 {
						t.Errorf("%s: got %v in the folder after the sweep; want nothing", when, got)
					}
				}
				if _, err := os.Lstat(file); os.IsNotExist(err) {
					backuptest.RunChild(t, "create", dir, file, "", "0", recipient)
				} else { // the next backup to this name completes the manifest
					f, err := crashFolder(dir, "", 0, "")
					if err != nil {
						t.Fatal(err)
					}
					if _, err := f.Create(t.Context(), nil, file, nil); err == nil || !strings.Contains(err.Error(), "exists") {
						t.Errorf("%s: got %v; want that the file exists", when, err)
					}
				}
				r, err := Verify(t.Context(), file, VerifyOptions{Key: backuptest.RelayKey, Identities: []age.Identity{id}, Scratch: t.TempDir()})
				if err != nil || !r.Good || r.Receipt == nil {
					t.Errorf("%s: got %+v, %v; want it good, with its receipt", when, r, err)
				}
				if got := backuptest.NamesIn(t, out); !slices.Equal(got, []string{"mine.age", "mine.age.json"}) {
					t.Errorf("%s: got %v; want the file and its receipt", when, got)
				}
			}
		}
	}
}

// wantNoPlaintext checks that dir contains no unencrypted store data.
func wantNoPlaintext(t *testing.T, dir string) {
	t.Helper()
	for _, name := range backuptest.NamesIn(t, dir) {
		if b := string(backuptest.ReadFile(t, filepath.Join(dir, name))); strings.Contains(b, "SQLite format") || strings.Contains(b, "item-") {
			t.Errorf("%s holds what was to be encrypted", name)
		}
	}
}

// TestCrashPrune kills a process at each step of removing the first and the second backup.
//
//test:slow crash
func TestCrashPrune(t *testing.T) {
	backuptest.SkipUnlessCrashRun(t)
	t.Parallel()
	dir := t.TempDir()
	s := backuptest.FilledStore(t, dir)
	f, err := crashFolder(dir, "", 0, "")
	if err != nil {
		t.Fatal(err)
	}
	c := crashedFolder{f, nil, map[string]bool{}}
	for round := range backuptest.Rounds() {
		for _, step := range pruneSteps {
			for n := range 2 {
				when := fmt.Sprintf("round %d, killed at %s, time %d", round, step, n+1)
				for list, err := f.List(t.Context()); len(list) < 4; list, err = f.List(t.Context()) {
					if err != nil {
						t.Fatal(err)
					}
					takeBackup(t, f, s)
				}
				list, err := f.List(t.Context())
				if err != nil {
					t.Fatal(err)
				}
				newest := list[0].Receipt.N
				if !backuptest.RunChild(t, "prune", dir, step, fmt.Sprint(n+1)) {
					t.Fatalf("%s: it was not killed", when)
				}
				c.checkListed(t, newest)
				c.checkSwept(t)
				if numbers := c.checkListed(t, newest); len(numbers) < 2 || numbers[1] != newest-1 {
					t.Errorf("%s: got %v; want the two newest at least", when, numbers)
				}
				backuptest.RunChild(t, "prune", dir, "", "0")
				if numbers := c.checkListed(t, newest); len(numbers) != 2 {
					t.Errorf("%s: got %v; want two after the next prune", when, numbers)
				}
				c.checkSwept(t)
				if t.Failed() {
					t.Fatal(when)
				}
			}
		}
	}
}

// TestCrashVerify kills a process while it verifies an encrypted backup. The sweep must
// remove the decrypted copy, and the backup must be unchanged.
//
//test:slow crash
func TestCrashVerify(t *testing.T) {
	backuptest.SkipUnlessCrashRun(t)
	t.Parallel()
	dir := t.TempDir()
	s := backuptest.FilledStore(t, dir)
	id := backuptest.NewIdentity(t)
	f := folderOf(t, s)
	f.Recipients = []age.Recipient{id.Recipient()}
	r := takeBackup(t, f, s)
	ids := filepath.Join(dir, "id.txt")
	backuptest.WriteFile(t, ids, []byte(id.String()))
	for range backuptest.Rounds() {
		for _, step := range []string{"read", "decrypt", "check", "items"} {
			if !backuptest.RunChild(t, "verify", r.File, ids, f.Dir, step) {
				t.Fatalf("at %s: it was not killed", step)
			}
			if left := len(backuptest.NamesIn(t, f.Dir)) > 2; left != (step == "decrypt") {
				t.Errorf("at %s: got %v; want a decrypted copy only while it is written", step, backuptest.NamesIn(t, f.Dir))
			}
			if list, err := f.List(t.Context()); err != nil || len(list) != 1 || !list[0].Verified {
				t.Errorf("at %s: got %+v, %v; want the one backup", step, list, err)
			}
			crashedFolder{f: f}.checkSwept(t)
		}
	}
	if report, err := Verify(t.Context(), r.File, VerifyOptions{Key: backuptest.RelayKey, Identities: []age.Identity{id}}); err != nil || !report.Good {
		t.Errorf("got %+v, %v; want it good", report, err)
	}
}

// verifyChild verifies a backup. Its arguments are the file, the identity file, the scratch
// folder and the stage to die at.
func verifyChild(args []string) error {
	ids, err := ReadIdentities(args[1])
	if err != nil {
		return err
	}
	at := backuptest.KillAt(args[3], 1)
	_, err = Verify(context.Background(), args[0], VerifyOptions{Key: backuptest.RelayKey, Identities: ids, Scratch: args[2], Progress: func(stage string, _, _ int64) { at(stage) }})
	return err
}
