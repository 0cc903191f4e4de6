//go:build integration && linux

package imagetest

import (
	"database/sql"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/charmbracelet/x/ansi"
	_ "modernc.org/sqlite"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func (o *owner) createProject() {
	blocks := o.guide.blocks(o.t, "Deploy a relay", 5)
	o.run(blocks[0])
	o.editConfig()
	o.run(blocks[1])
}

// editConfig chooses a region and a volume size, and does not commit them.
func (o *owner) editConfig() {
	o.run(`sed -i -e 's/"us-west2"/"europe-west4"/' -e 's/volumeSizeMB = 5000/volumeSizeMB = 2000/' .railway/railway.ts`)
	o.checkConfigEdit()
}

func (o *owner) checkConfigEdit() {
	testkit.Equal(o.t, "the owner's changed lines", o.run("git diff --numstat HEAD -- .railway"), "2\t2\t.railway/railway.ts\n")
}

// deploy does the rest of the set-up, with these answers for relay init.
func (o *owner) deploy(answers ...string) {
	blocks := o.guide.blocks(o.t, "Deploy a relay", 5)
	printed := o.runInTerminal(blocks[2], answers...)
	o.run("cp relay.key backup.key railway/") // as if relay init had run in a folder that the build needs
	o.failHalfWay(blocks[3])
	o.run(blocks[3])
	o.run(blocks[4])
	testkit.Contains(o.t, "the output of relay init", printed, o.takeSnapshot().Fingerprint)
}

// failHalfWay pastes a block whose railway up fails, and checks that the block stops there.
func (o *owner) failHalfWay(block string) {
	o.platform.uploadFails.Store(true)
	defer o.platform.uploadFails.Store(false)
	_, err := o.paste(block)
	o.platform.mu.Lock()
	defer o.platform.mu.Unlock()
	if last := o.platform.commands[len(o.platform.commands)-1]; err == nil || last != "railway up --ci" {
		o.t.Fatalf("got %v after %s; want the block to stop at railway up", err, last)
	}
}

func (o *owner) checkDeployment() {
	o.platform.builder.checkContext(o.t, o.clone, o.readKeys())
	o.run("git check-ignore relay.key && git check-ignore backup.key")
	o.removeKeyFiles("relay.key backup.key")
	o.waitForCleanCheck()
	testkit.Contains(o.t, "public metrics", o.mustFail("busybox wget -O - "+serviceURL+"/metrics"), "401 Unauthorized")
	testkit.WaitUntil(o.t, "a heartbeat arrives", func() bool { return o.edge.heartbeats.Load() > 0 })
}

// waitForCleanCheck returns the output of railway check, which may warn until the relay has reached its public URL.
func (o *owner) waitForCleanCheck() (out string) {
	testkit.WaitUntil(o.t, "railway check has no warning", func() bool {
		out = o.run("railway ssh -- agentmbx railway check")
		return !strings.Contains(out, "warning")
	})
	return out
}

// backUpThenChange takes a backup that has queued mail and a third host. It then queues more mail, and revokes that host.
func (o *owner) backUpThenChange() (backup string) {
	stolen := o.hosts.enrol(o.t, "stolen")
	o.hosts.queueMail(o.t)
	backup = o.find(`(?m)^backup +/data/backups/(\S+)`, o.run(quoted(o.t, "railway ssh -- agentmbx relay backup")))
	o.hosts.queueMail(o.t)
	o.revoke(stolen)
	return backup
}

// revoke revokes a host only at the relay. The issuer's deny list would hide a revocation that the relay lost.
func (o *owner) revoke(h *host) {
	o.run("railway ssh -- agentmbx relay admin hosts revoke " + h.name + " --reason stolen --yes")
	o.hosts.revoked = append(o.hosts.revoked, h)
}

// makeMistakes checks that no slip interrupts a healthy relay.
func (o *owner) makeMistakes() {
	o.hosts.queueMail(o.t)
	before := o.takeSnapshot()
	const restore = "railway ssh -- agentmbx relay restore "
	testkit.Contains(o.t, "the refusal", o.mustFail(restore+"latest"), "--restart")
	testkit.Contains(o.t, "the refusal", o.mustFail(restore+"latest --restart"), "--yes")
	o.mustFail(restore + "misspelt --restart --yes")
	o.run("railway ssh -- " + o.find(`(?m)^restore with +(.+)`, o.run("railway ssh -- agentmbx relay backup")) + " --dry-run")
	rekey := o.mustFail("railway ssh -- agentmbx relay rekey --reason stolen --confirm " + before.Fingerprint)
	testkit.Contains(o.t, "the refusal", rekey, "MBX_RELAY_REKEY_FROM")
	testkit.Equal(o.t, "the relay", o.takeSnapshot(), before)
}

// checkRestored checks that the relay has kept its key and changed its epoch, which it returns.
func (o *owner) checkRestored(before snapshot) (epoch string) {
	after := o.takeSnapshot()
	testkit.Equal(o.t, "key", after.Fingerprint, before.Fingerprint)
	if after.Epoch == before.Epoch {
		o.t.Fatal("the epoch is unchanged; want a restore")
	}
	return after.Epoch
}

// confirmRestore runs a restore that asks, and returns its output without colours.
func (o *owner) confirmRestore(command string) string {
	before := o.takeSnapshot()
	printed := o.runInTerminal(command, "yes")
	name := "relay.example"
	if strings.Contains(command, "--context railway") {
		name = "railway"
	}
	testkit.Contains(o.t, "the output", printed, "Restored "+name+" to ")
	epoch := o.checkRestored(before)
	testkit.Contains(o.t, "the log", o.run("railway ssh -- agentmbx relay log --op restore --json"), epoch)
	return ansi.Strip(printed)
}

func (o *owner) restore(backup string) (printed string) {
	testkit.Contains(o.t, "the list", o.run(quoted(o.t, "agentmbx relay backups --context railway")), backup)
	o.set("BACKUP", backup)
	return o.confirmRestore(o.guide.blocks(o.t, "Restore a backup", 1)[0])
}

// undo returns to a store that holds delivered mail, and lacks the newest mail and revocation.
func (o *owner) undo(restoreOutput string) {
	o.backUpThenChange()
	o.confirmRestore(o.find(`(?m)^to go back: (.+)`, restoreOutput))
}

// damageStore zeroes the page whose number a query returns, and begins a deployment. A relay that
// kept running would read the page from its cache.
func (o *owner) damageStore(query string) {
	d := o.platform.latest()
	d.stop()
	path := filepath.Join(d.volume, "relay.db")
	db := testkit.Must(sql.Open("sqlite", path))
	var page, size int64
	testkit.NoError(o.t, db.QueryRow(query).Scan(&page), db.QueryRow("PRAGMA page_size").Scan(&size), db.Close())
	file := testkit.Must(os.OpenFile(path, os.O_WRONLY, 0))
	_, err := file.WriteAt(make([]byte, size), (page-1)*size)
	testkit.NoError(o.t, err, file.Close())
	_, err = o.try("railway redeploy --yes")
	testkit.NoError(o.t, err)
}

func (o *owner) repairWithForce() {
	o.backUpThenChange()
	o.damageStore("SELECT rootpage FROM sqlite_schema WHERE name = 'dedup'")
	testkit.NoError(o.t, o.platform.latest().wait())
	o.mustFail("railway ssh -- agentmbx relay backup")
	testkit.Contains(o.t, "status", o.mustFail("railway ssh -- agentmbx relay status"), "--restart --force")
	o.mustFail("railway ssh -- agentmbx railway check")
	testkit.WaitUntil(o.t, "an alert reports the damage", func() bool { return strings.Contains(o.edge.alerts.String(), "damaged") })
	testkit.Contains(o.t, "the refusal", o.mustFail("railway ssh -- agentmbx relay restore latest --restart --yes"), "--force")

	o.confirmRestore(o.guide.blocks(o.t, "If the store is damaged", 2)[0])
	o.waitForStatus("verified") // the failed backup is a problem until the relay has taken the next
}

// waitForStatus waits until relay status succeeds and shows text.
func (o *owner) waitForStatus(text string) {
	testkit.WaitUntil(o.t, "a healthy status shows "+text, func() bool {
		status, err := o.try("railway ssh -- agentmbx relay status")
		return err == nil && strings.Contains(status, text)
	})
}

var restoreVariable = regexp.MustCompile(`MBX_RELAY_RESTORE_\w+=[\w@]+`)

func (o *owner) repairWithVariables() {
	blocks := o.guide.blocks(o.t, "If the relay cannot start", 2)
	o.backUpThenChange()
	before := o.takeSnapshot()
	o.damageStore("SELECT 1") // the header and the root of the schema
	d := o.platform.latest()
	testkit.WaitUntil(o.t, "the log names a repair", func() bool { return restoreVariable.MatchString(d.log.String()) || !d.isDeploying() })
	o.mustFail("railway ssh -- true")
	o.mustFail("agentmbx railway snapshot " + relayURL)

	log, err := o.try(blocks[0])
	testkit.NoError(o.t, err)
	testkit.EqualSlices(o.t, "the variables in the log", restoreVariable.FindAllString(log, 2), restoreVariable.FindAllString(blocks[1], -1))
	o.run(blocks[1])
	o.run(quoted(o.t, "railway variable delete MBX_RELAY_RESTORE_FROM"))
	o.run(quoted(o.t, "railway variable delete MBX_RELAY_RESTORE_FORCE"))
	o.checkRestored(before)
	testkit.Contains(o.t, "status", o.mustFail("railway ssh -- agentmbx relay status"), "recovery-degraded")
	o.runInTerminal(o.guide.blocks(o.t, "If the store is damaged", 2)[1], "yes")
}

func (o *owner) loseVolume() {
	o.backUpThenChange()
	before := o.takeSnapshot()
	o.waitForStatus(quoted(o.t, "revocations up to date")) // until then, only the volume has the revocation
	o.platform.loseVolume(o.t)
	o.follow("Recover from a lost volume", 1)
	o.checkRestored(before)
}

func (o *owner) uploadBackup() {
	download := o.guide.blocks(o.t, "Download without the admin API", 1)[0]
	o.run(download)
	o.recoverWithoutBucket(download, func() {
		o.run(o.guide.blocks(o.t, "Without a bucket", 3)[0])
		o.follow("Without an admin domain", 1)
		o.run(o.guide.blocks(o.t, "Without an admin domain", 1)[0]) // it can be repeated
	})
}

// recoverWithoutBucket downloads a backup as COPY, loses the volume, and calls restore while the mail domain is removed.
func (o *owner) recoverWithoutBucket(download string, restore func()) {
	stolen := o.hosts.enrol(o.t, "stolen")
	o.hosts.queueMail(o.t)
	o.set("COPY", o.find(`copy=(.+)`, o.run(download+` && echo "copy=$COPY"`)))
	o.hosts.queueMail(o.t)
	o.revoke(stolen)
	before := o.takeSnapshot()

	o.platform.loseVolume(o.t)
	o.platform.domainRemoved.Store(true)
	restore()
	o.revoke(stolen)
	o.platform.domainRemoved.Store(false)
	o.checkRestored(before)
}
