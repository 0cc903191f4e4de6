package e2e

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/backup/offsite/s3test"
	"github.com/agentmbx/agentmbx/relay/store/postgres/pgtest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

const (
	chosenOpen        = "MBX_RELAY_AUTHORITY=host-key"
	misspeltAuthority = "MBX_AUTHORITY=approval"
)

// unitVariables returns what the packaged unit sets, apart from the store's folder.
func unitVariables(t *testing.T) (env []string) {
	unit := readFile(t, "../../../../docs/install/agentmbx-relay.service")
	for _, m := range regexp.MustCompile(`(?m)^Environment=([^%\n]+)$`).FindAllStringSubmatch(unit, -1) {
		env = append(env, m[1])
	}
	return env
}

// wantStartRefused fails unless a start in dir exits with code and text, and creates no store.
func wantStartRefused(t *testing.T, dir string, env []string, code int, text string) {
	t.Helper()
	p := start(t, dir, env...)
	testkit.WaitUntil(t, "the relay exits or serves", func() bool { return p.Exited() || p.isServing() })
	if p.isServing() {
		t.Fatalf("with %q: got a relay that serves; want a refusal", env)
	}
	commandResult{p.stdout.String(), p.Output.String(), p.Wait()}.want(t, code, text)
	if _, err := os.Stat(filepath.Join(dir, "relay.db")); !errors.Is(err, fs.ErrNotExist) {
		t.Fatalf("the store after a refused start: got %v; want none", err)
	}
}

// Whatever starts a relay, and whatever its store, an unapproved host enrols only if the operator has
// chosen that, has started it bare, or had it open before. Enrolled hosts are always served.
//
//test:gate
func TestRelayIsNeverOpenByAccident(t *testing.T) {
	t.Parallel()
	key := "MBX_RELAY_KEY=" + newRelayKey(t).Seed()
	for _, place := range []string{"bare", "unit", "railway"} {
		for _, store := range []string{"new", "open", "restored", "private"} {
			for _, setting := range []string{"", misspeltAuthority, chosenOpen} {
				t.Run(fmt.Sprintf("%s/%s/%s", place, store, setting), func(t *testing.T) {
					t.Parallel()
					dir, member := t.TempDir(), newClient("member")
					env := append(strings.Fields(setting), key, "MBX_RELAY_INIT=true")
					if store != "new" {
						p := serve(t, dir, key)
						member.enrol(t, p.url)
						p.Stop()
					}
					switch store {
					case "private":
						serve(t, dir, key, "MBX_RELAY_AUTHORITY=approval").Stop()
					case "restored":
						file := filepath.Join(t.TempDir(), "relay.backup")
						runProgram(t, nil, "relay", "backup", file, "--store-dir", dir).want(t, 0, "")
						dir, env = t.TempDir(), append(env, "MBX_RELAY_RESTORE_FROM="+file)
					}
					switch place {
					case "unit":
						env = append(env, unitVariables(t)...)
					case "railway":
						env = append(env, "RAILWAY_SERVICE_NAME=relay", "RAILWAY_VOLUME_MOUNT_PATH="+dir, "MBX_LOG_FORMAT=text", "MBX_RELAY_BIND=127.0.0.1")
					}
					isBareDefault := place == "bare" && setting == ""
					if store == "new" && setting != chosenOpen && !isBareDefault {
						runProgram(t, env, "relay", "config", "check", "--store-dir", dir).want(t, 2, "MBX_RELAY_AUTHORITY")
						for range 2 { // a supervisor starts it again
							wantStartRefused(t, dir, env, 2, "MBX_RELAY_AUTHORITY")
						}
						return
					}
					p := serve(t, dir, env...)
					member.enrol(t, p.url)
					staysPrivate := store == "private" && setting != chosenOpen
					if staysPrivate || setting == misspeltAuthority {
						wantStrangerRefused(t, p.url)
					} else {
						newClient("stranger").enrol(t, p.url)
					}
					if setting == misspeltAuthority {
						runProgram(t, nil, "relay", "status", "--store-dir", dir).want(t, 5, "did you mean MBX_RELAY_AUTHORITY?")
					}
				})
			}
		}
	}
}

func TestMisspeltProtectionCreatesNoStore(t *testing.T) {
	t.Parallel()
	identity := newIdentity(t)
	for typo, meant := range map[string]string{
		"MBX_KEY=" + newRelayKey(t).Seed():                   "MBX_RELAY_KEY",
		"MBX_AGE_RECIPIENT=" + identity.Recipient().String(): "MBX_BACKUP_AGE_RECIPIENT",
		"MBX_AGE_IDENTITY=" + identity.String():              "MBX_BACKUP_AGE_IDENTITY",
		"MBX_BACKUPS_URL=" + bucketURL:                       "MBX_BACKUP_URL",
	} {
		o, env, want := newOperator(t), []string{typo}, "did you mean "+meant+"?"
		o.run(env, "init", "--public-url", o.url).want(t, 2, want)
		o.run(env, "config", "check").want(t, 2, want)
		o.wantNothingSaved()
		wantStartRefused(t, o.dir, env, 2, want)

		serve(t, o.dir).Stop()
		o.run(env, "config", "check").want(t, 2, want)
		p := serve(t, o.dir, env...)
		newClient("alpha").enrol(t, p.url)
		status := o.run(nil, "status")
		status.want(t, 5, want)
		if strings.Contains(meant, "_AGE_") {
			o.run(nil, "backup").want(t, 3, want)
			wantNoBackup(t, o.dir)
		}
		if _, value, _ := strings.Cut(typo, "="); strings.Contains(status.out+p.Output.String(), value) {
			t.Errorf("the status or the log shows the value meant for %s", meant)
		}
	}
}

func TestPostgresStoreIsNeverOpenByAccident(t *testing.T) {
	t.Parallel()
	d, dir := newDatabaseRelay(t, pgtest.URL(t)), t.TempDir()
	wantStartRefused(t, dir, d.env(misspeltAuthority), 2, "did you mean MBX_RELAY_AUTHORITY?")
	wantStartRefused(t, dir, d.env(unitVariables(t)...), 2, "a new store needs MBX_RELAY_AUTHORITY")
	runProgram(t, d.env(unitVariables(t)...), "relay", "config", "check", "--store-dir", dir).want(t, 2, "a new store needs MBX_RELAY_AUTHORITY")
	// A replica's folder has neither a store nor the permission for a first start.
	open := d.serve(dir, append(unitVariables(t), chosenOpen)...)
	member := newClient("member")
	member.enrol(t, open.url)
	misspelt := d.serve(t.TempDir(), append(unitVariables(t), misspeltAuthority)...)
	member.enrol(t, misspelt.url)
	wantStrangerRefused(t, misspelt.url)
}

// initElsewhere runs "relay init", and moves its variables out of the store's folder, as in the package.
func (o operator) initElsewhere(env []string, flags ...string) (saved []string) {
	o.t.Helper()
	o.run(env, slices.Concat([]string{"init", "--public-url", o.url}, flags)...).want(o.t, 0, "saved")
	file := filepath.Join(o.dir, "agentmbx.env")
	for line := range strings.Lines(readFile(o.t, file)) {
		if !strings.HasPrefix(line, "#") {
			saved = append(saved, strings.ReplaceAll(strings.TrimSpace(line), `"`, ""))
		}
	}
	testkit.NoError(o.t, os.Remove(file))
	return saved
}

//test:gate
func TestMissingDiskGivesNoEmptyRelay(t *testing.T) {
	t.Parallel()
	o := newOperator(t)
	env := o.initElsewhere(nil)
	o.run(env, "config", "check").want(t, 0, "valid")
	first := serve(t, o.dir, env...)
	first.Kill()

	disk := o.dir + ".disk"
	testkit.NoError(t, os.Rename(o.dir, disk))
	for range 2 { // without the folder, and with the one that the first attempt has made
		wantStartRefused(t, o.dir, env, 3, "mount its disk")
	}
	o.run(env, "config", "check").want(t, 2, "mount its disk")
	o.run(env, "init", "--public-url", o.url).want(t, 2, "mount its disk") // as a provisioning tool repeats it
	wantStartRefused(t, o.dir, env, 3, "mount its disk")

	testkit.NoError(t, os.RemoveAll(o.dir))
	testkit.NoError(t, os.Rename(disk, o.dir))
	again := serve(t, o.dir, env...)
	testkit.Equal(t, "the epoch once the disk is back", again.epoch, first.epoch)
	again.Stop()

	// The first start has used up its permission.
	for _, name := range []string{"relay.db", "relay.db-wal", "relay.db-shm", "backups"} {
		testkit.NoError(t, os.RemoveAll(filepath.Join(o.dir, name)))
	}
	wantStartRefused(t, o.dir, env, 3, "MBX_RELAY_INIT=true")
	serve(t, o.dir, append(env, "MBX_RELAY_INIT=true")...)
}

// The settings of a relay from before the upgrade do not ask for a store, but the unit does.
func TestUnitRequiresAStore(t *testing.T) {
	t.Parallel()
	dir, unit := t.TempDir(), unitVariables(t)
	wantStartRefused(t, dir, unit, 3, "for a new relay, run ")
	env := []string{"MBX_RELAY_KEY=" + newRelayKey(t).Seed(), "MBX_RELAY_AUTHORITY=approval"}
	wantStartRefused(t, dir, slices.Concat(unit, env), 3, "mount its disk")
	serve(t, dir, env...).Stop()
	serve(t, dir, slices.Concat(unit, env)...)

	o := newOperator(t) // another supervisor's variables do not stop a first set-up
	o.run(unit, "init", "--public-url", o.url).want(t, 0, "saved")
	serve(t, o.dir, unit...)
}

func TestMissingDiskIsRecoveredOnlyFromABucketThatHasTheRelay(t *testing.T) {
	t.Parallel()
	o, bucket := newOperator(t), s3test.Start(t)
	env := o.initElsewhere(bucket.Env(), "--bucket", bucketURL)
	p := serve(t, o.dir, env...)
	testkit.WaitUntil(t, "a backup succeeds", func() bool { return o.run(env, "backup").code == 0 }) // the relay may be taking its first
	p.Kill()
	testkit.NoError(t, os.RemoveAll(o.dir))
	wantStartRefused(t, o.dir, append(slices.Clone(env), "MBX_BACKUP_URL="+bucketURL+"-mistyped"), 3, "mount its disk")
	serve(t, o.dir, env...).WaitForText("restored MBX_RELAY_RESTORE_IF_EMPTY", 1)
}
