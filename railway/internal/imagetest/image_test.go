//go:build integration && linux

package imagetest

//test:file slow

import (
	"maps"
	"path/filepath"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay/testkit"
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
	o.step("new key", o.replaceKey)
	o.step("lost volume", o.loseVolume)
}

const newVariablesSection = "Remove the variables of 0.11.0"

// The hosts stay on 0.9.0.
func TestRailwayImageUpgrade(t *testing.T) {
	o := newOwner(t)
	commitRelease := func(variable string) string {
		source := suiteVariable(t, variable)
		return o.release(source, filepath.Join(source, "bin/agentmbx"))
	}
	oldCommit := commitRelease("MBX_TEST_RELEASE")
	o.editConfig()
	oldGuide := o.guide
	blocks := oldGuide.blocks(t, "Deploy a relay", 6)
	o.run(strings.Join(blocks[:3], "\n"))
	// That guide leaves accounts to another page, and its railway up does not return.
	o.run("railway variable set MBX_RELAY_AUTHORITY=jwks MBX_RELAY_ISSUER=https://accounts.example MBX_RELAY_TRUST_PROXY=cloudflare")
	o.run("railway up --ci")
	o.run(blocks[4])
	before := o.takeSnapshot()
	testkit.Equal(t, "version", before.Version, "0.9.0")
	o.hosts = startHosts(t)
	oldBackup := o.backUpThenChange()
	commit0100 := commitRelease("MBX_TEST_RELEASE_0100")
	latestCommit := commitRelease("MBX_TEST_LATEST_RELEASE")
	o.release(repository, testkit.Program(t))

	o.step("upgrade", func() { o.upgrade() })
	o.step("admin domain", o.addAdminDomain)
	o.step("restore a backup of 0.9.0", func() {
		o.hosts.queueMail(o.t)
		o.restore(oldBackup)
	})
	o.step("restore and undo by the guide of 0.9.0", func() {
		restore := strings.ReplaceAll(oldGuide.blocks(o.t, "Restore a backup", 1)[0], "https://hosted.example", relayURL)
		o.set("REMOTE", "/data/backups/"+o.backUpThenChange())
		o.run(restore)
		o.set("REMOTE", o.find(`"rollback": "(.+)"`, o.run("railway ssh -- agentmbx relay log --op restore --json")))
		o.run(restore)
	})
	o.step("return to 0.11.0", func() {
		o.run("railway variable set MBX_BACKUP_KEEP_DAILY=7 MBX_RELAY_LIMIT_MAX_STREAM_S=60 MBX_BACKUP_WAITING_MAIL=on --skip-deploys")
		o.set("COMMIT", latestCommit)
		o.follow("Remove the variable of 0.12.0", 1)
		o.failHalfWay(o.guide.blocks(o.t, "Return to the same schema", 1)[0])
		o.follow("Return to the same schema", 1)
		testkit.Equal(o.t, "version", o.takeSnapshot().Version, "0.11.0")
		o.run("agentmbx relay status --context railway") // the admin domain stays on
	})
	o.step("upgrade from 0.11.0", func() { o.upgrade() })
	o.step("return to 0.10.0", func() {
		o.set("COMMIT", commit0100)
		o.follow(newVariablesSection, 1)
		o.follow("Return to the same schema", 1)
		testkit.Equal(o.t, "version", o.takeSnapshot().Version, "0.10.0")
	})
	o.step("upgrade, and turn the admin domain on again", func() {
		o.upgrade()
		const noAlerts, noHeartbeat, publicMetrics = "", "", "no"
		printed := o.runInTerminal(o.guide.blocks(o.t, adminSection, 4)[0], noAlerts, noHeartbeat, publicMetrics, "y")
		testkit.Contains(o.t, "the output of relay init", printed, "MBX_ADMIN_LISTEN, which was 127.0.0.1:7375")
		o.run("agentmbx relay status --context railway")
	})
	o.set("COMMIT", oldCommit)
	o.step("return to 0.9.0", func() {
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
	testkit.Equal(o.t, "version", o.takeSnapshot().Version, "0.9.0")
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
