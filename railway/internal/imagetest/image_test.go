//go:build integration && linux

package imagetest

//test:file slow

import (
	"maps"
	"path/filepath"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func TestRailwayImage(t *testing.T) {
	o := newOwner(t)
	o.release(repository, testkit.Program(t))
	o.createProject()
	o.deploy(relayURL, "webhook", "https://alerts.example/ops", "https://heartbeat.example/ping", issuerURL, issuerURL+"/deny.jwt", "yes")
	o.hosts = startHosts(t)

	o.step("deploy", o.checkDeployment)
	o.step("admin domain", o.addAdminDomain)
	o.step("cron backup and drill", func() { o.throughAdminDomain(o.backUpFromCron) })
	o.step("TUI", func() { o.throughAdminDomain(o.restoreUnderTheTUI) })
	o.step("refused restores", o.makeMistakes)
	var restored string
	o.step("restore", func() { o.throughAdminDomain(func() { restored = o.restore(o.backUpThenChange()) }) })
	o.step("undo", func() { o.throughAdminDomain(func() { o.undo(restored) }) })
	o.step("damaged store that serves", o.repairWithForce)
	o.step("damaged store that cannot start", o.repairWithVariables)
	o.step("lost key", o.replaceLostKey)
	o.step("new keys", o.replaceKeys)
	o.step("lost volume", o.loseVolume)
}

const newVariablesSection = "Remove the variables of 0.11.0"

// releaseVersion is the version of the latest release, whose source and binary are in MBX_TEST_RELEASE.
const releaseVersion = "0.12.0"

// The hosts stay on the release.
func TestRailwayImageUpgrade(t *testing.T) {
	o := newOwner(t)
	source := suiteVariable(t, "MBX_TEST_RELEASE")
	o.set("COMMIT", o.release(source, filepath.Join(source, "bin/agentmbx")))
	o.createProject()
	o.deploy(relayURL, "webhook", "https://alerts.example/ops", "https://heartbeat.example/ping", issuerURL, issuerURL+"/deny.jwt", "yes")
	testkit.Equal(t, "version", o.takeSnapshot().Version, releaseVersion)
	o.hosts = startHosts(t)
	oldBackup := o.backUpThenChange()
	o.release(repository, testkit.Program(t))

	o.step("rekey before the upgrade", func() {
		testkit.Contains(o.t, "the refusal", o.mustFail(o.rekeyCommand()+" --yes"), "must run version 0.13.0")
		o.run("test ! -e new-keys")
	})
	o.step("upgrade", func() { o.upgrade() })
	o.step("admin domain", o.addAdminDomain)
	o.step("restore a backup of the release", func() {
		o.hosts.queueMail(o.t)
		o.restore(oldBackup)
	})
	o.step("return to the release", func() {
		o.run("railway variable set MBX_BACKUP_COMPRESS=true --skip-deploys && railway up --ci")
		testkit.Contains(o.t, "the backup", o.run("railway ssh -- agentmbx relay backup"), "compressed from")
		o.follow("Stop compressing backups", 1)
		o.failHalfWay(o.guide.blocks(o.t, "Return to the same schema", 1)[0])
		o.follow("Return to the same schema", 1)
		testkit.Equal(o.t, "version", o.takeSnapshot().Version, releaseVersion)
		o.run("agentmbx relay status --context railway") // the admin domain stays on
	})

	// The remaining blocks are for earlier versions, but also work with the release.
	o.step("upgrade, remove the newer variables, and turn the admin domain on again", func() {
		o.run("railway variable set MBX_BACKUP_KEEP_DAILY=7 MBX_RELAY_LIMIT_MAX_STREAM_S=60 MBX_BACKUP_WAITING_MAIL=on --skip-deploys")
		o.follow("Remove the variable of 0.12.0", 1)
		o.follow(newVariablesSection, 1)
		o.upgrade()
		printed := o.runInTerminal(o.guide.blocks(o.t, adminSection, 4)[0], "y")
		testkit.Contains(o.t, "the output of relay init", printed, "MBX_ADMIN_LISTEN, which was 127.0.0.1:7375")
		o.run("agentmbx relay status --context railway")
	})
	o.step("return with a restore", func() {
		o.set("BACKUP", oldBackup)
		o.failHalfWay(o.guide.blocks(o.t, "Return to an older schema", 1)[0])
		o.returnToOlderSchema()
	})
	o.step("repeat the rollback", o.returnToOlderSchema)
	o.step("upgrade and roll back again", func() {
		o.set("BACKUP", o.upgrade())
		o.returnToOlderSchema()
	})
}

// upgrade returns the backup that it takes first.
func (o *owner) upgrade() (backup string) {
	before := o.takeSnapshot()
	backup = o.find(`(?m)^backup +/data/backups/(\S+)`, o.follow("Upgrade and roll back", 1))
	after := o.takeSnapshot()
	testkit.Equal(o.t, "key", after.Fingerprint, before.Fingerprint)
	testkit.Equal(o.t, "epoch", after.Epoch, before.Epoch)
	testkit.Contains(o.t, "the owner's version", o.run("agentmbx version"), after.Version)
	o.checkConfigEdit()
	return backup
}

func (o *owner) returnToOlderSchema() {
	o.backUpThenChange()
	o.waitForStatus("revocations up to date")
	before := o.takeSnapshot()
	o.follow(newVariablesSection, 1)
	o.follow("Return to an older schema", 1)
	o.checkRestored(before)
	testkit.Equal(o.t, "version", o.takeSnapshot().Version, releaseVersion)
	o.checkConfigEdit()
	o.run("railway ssh -- agentmbx relay backup")
}

func deployWithoutBucket(t *testing.T) *owner {
	o := newOwner(t)
	o.release(repository, testkit.Program(t))
	o.createProject()
	o.platform.mu.Lock()
	maps.DeleteFunc(o.platform.variables, func(name, _ string) bool { return !strings.HasPrefix(name, "RAILWAY_") })
	o.platform.mu.Unlock()
	const none = ""
	o.deploy(relayURL, none, none, none, issuerURL, none, "yes")
	o.removeKeyFiles("relay.key backup.key")
	o.hosts = startHosts(t)
	return o
}

func TestRailwayImageUpload(t *testing.T) {
	o := deployWithoutBucket(t)
	o.step("admin domain", o.addAdminDomain)
	o.step("lost volume", func() { o.throughAdminDomain(o.restoreDownloadedCopy) })
}

func TestRailwayImageWithoutBucket(t *testing.T) {
	o := deployWithoutBucket(t)
	o.step("tunnel", o.useTunnel)
	// Only the damaged store has the revocation.
	o.step("damaged store that cannot start", o.repairWithVariables)
	o.step("lost volume", o.uploadBackup)
}
