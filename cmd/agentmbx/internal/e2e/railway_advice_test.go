package e2e

import (
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay/store/postgres/pgtest"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

var (
	deadEndOnRailway = regexp.MustCompile(`(?i)\bstop (it|th\w+|all|every)\b|systemctl|sudo|remove it|relay serve| IDENTITY_FILE`)
	printedRestore   = regexp.MustCompile(`(?m)^restore with +agentmbx (.*)$`)
)

// Advice works beside a relay on Railway, and on a laptop that lacks Railway's variables.
func TestAdviceOnRailway(t *testing.T) {
	t.Parallel()
	dir, identity := t.TempDir(), newIdentity(t)
	token, hash := newToken(t)
	service := onVolume(dir, quietPort(t), "RAILWAY_PUBLIC_DOMAIN=", "RAILWAY_DEPLOYMENT_ID=current", "MBX_RELAY_BIND=127.0.0.1",
		"MBX_RELAY_DIR="+dir, "MBX_RELAY_INIT=1", chosenOpen, "MBX_ADMIN_LISTEN=127.0.0.1:0", "MBX_ADMIN_TOKEN_SHA256="+hash,
		"MBX_BACKUP_AGE_IDENTITY="+identity.String(), "MBX_BACKUP_AGE_RECIPIENT="+identity.Recipient().String())
	relay := serve(t, dir, service...)
	remote := " --token-file " + token + " --url " + adminAddressLine.FindStringSubmatch(relay.stdout.String())[1]
	run := func(env []string, line string) commandResult {
		t.Helper()
		got := runProgram(t, env, strings.Fields(line)...)
		if step := deadEndOnRailway.FindString(got.out + got.errw); step != "" {
			t.Errorf("%s: got %q in\n%s%s", line, step, got.out, got.errw)
		}
		return got
	}

	for line, env := range map[string][]string{
		"relay backup":                service,
		"relay backup " + t.TempDir(): service,
		"relay backup" + remote:       nil,
		"relay backup " + filepath.Join(t.TempDir(), "copy.db") + remote: nil,
	} {
		taken := run(env, line)
		taken.want(t, 0, "--restart")
		run(env, printedRestore.FindStringSubmatch(taken.out)[1]+" --dry-run").want(t, 0, "would restore")
	}
	m := decode[backup.Manifest](t, runProgram(t, service, "relay", "backup", "--json"))
	testkit.Equal(t, "the command for scripts", m.Restore, backup.RestoreCommand(m.File, dir, true))

	run(service, "relay restore latest").want(t, 3, "--restart")
	run(service, "relay rekey --confirm "+m.Fingerprint).want(t, 3, "MBX_RELAY_REKEY_FROM")
	run(service, "relay import "+m.File).want(t, 3, "#on-railway")
	runProgram(t, append(service, "RAILWAY_DEPLOYMENT_ID=next"), "relay", "import", m.File).want(t, 3, "wait for that deployment to end, or remove it")
	for _, line := range []string{"relay status", "relay backups", "railway check", "relay admin backups -h"} {
		run(service, line)
	}
	relay.Stop()
	stopped := run(service, "relay status")
	testkit.Contains(t, "the status of a stopped relay", stopped.out+stopped.errw, "railway redeploy")

	eraseTables(t, filepath.Join(dir, "relay.db"), "dedup")
	writeFile(t, filepath.Join(dir, "relay.damaged"), "") // so that the start finds the damage
	serve(t, dir, service...)
	run(service, "relay status").want(t, 5, "agentmbx relay restore latest --restart --force")
	run(service, "relay admin conditions")
	run(service, "railway check")
	run(service, "relay restore latest --restart --force --yes").want(t, 0, "restored")
}

// The steps that replicas on Railway name for a restore work.
func TestAdviceOfReplicasOnRailway(t *testing.T) {
	t.Parallel()
	d, dir := newDatabaseRelay(t, pgtest.URL(t)), t.TempDir()
	service := []string{"RAILWAY_SERVICE_NAME=relay", "MBX_LOG_FORMAT=text", "MBX_RELAY_BIND=127.0.0.1", "MBX_RELAY_INIT=1", chosenOpen}
	previous := d.serve(dir, service...)
	file := filepath.Join(t.TempDir(), "copy.db")
	for _, line := range []string{"backup " + file, "restore " + file, "restore --restart " + file, "migrate --to sqlite"} {
		got := runProgram(t, d.env(service...), strings.Fields("relay "+line+" --store-dir "+dir)...)
		testkit.Contains(t, line, got.out+got.errw, "#on-railway")
		testkit.Equal(t, line, deadEndOnRailway.FindString(got.out+got.errw), "")
	}
	next := d.start(t.TempDir(), append(service, "MBX_RELAY_RESTORE_FROM="+file)...)
	testkit.WaitUntil(t, "the new deployment waits", func() bool { return strings.Contains(next.Output.String(), "a replica is running on the database") })
	previous.Stop()
	testkit.Equal(t, "a new epoch", next.awaitServing().epoch != previous.epoch, true)
}
