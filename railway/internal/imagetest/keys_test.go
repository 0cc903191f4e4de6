//go:build integration && linux

package imagetest

//test:file slow

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

const (
	envIdentity = "MBX_BACKUP_AGE_IDENTITY"
	endOfInput  = "\x04"
)

// removeKeyFiles saves the files that the shell finds for names, and follows the guide to remove them.
func (o *owner) removeKeyFiles(names string) {
	block := strings.Replace(o.guide.blocks(o.t, "Remove the key files", 1)[0], "relay.key backup.key", names, 1)
	files := strings.Fields(o.run("echo " + names))
	var pasted, mistyped string
	for _, file := range files {
		text := readFile(o.t, o.clone, file)
		o.passwordManager = append(o.passwordManager, text)
		if filepath.Base(file) == "backup.key" {
			o.backupKey = text
		}
		pasted, mistyped = pasted+text+endOfInput, mistyped+text[1:]+endOfInput
	}
	// The terminal shows what is typed ahead of the prompt, so this is left off the screen.
	screen := o.screen.String()
	o.runInTerminal(block, mistyped)
	o.run("ls " + strings.Join(files, " "))
	o.runInTerminal(block, pasted)
	o.screen.Reset()
	o.screen.WriteString(screen)
	for _, file := range files {
		o.run("test ! -e " + file)
	}
}

// exportBackupKey returns a file with the password manager's backup key.
func (o *owner) exportBackupKey() string {
	path := filepath.Join(o.t.TempDir(), "backup.key")
	testkit.NoError(o.t, os.WriteFile(path, []byte(o.backupKey), 0o600))
	return path
}

func (o *owner) rekeyCommand() string { return o.guide.blocks(o.t, "Replace the keys", 1)[0] }

func (p *platform) variable(name string) string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.variables[name]
}

func (p *platform) countDeployments() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.deployments)
}

func (p *platform) change(f func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	f()
}

// confirmKey has every host's owner, and the thieves of the revoked ones, run the command in printed.
func (o *owner) confirmKey(printed string) {
	if o.hosts.laptop.sync(o.t).State == "ok" {
		o.t.Error("a host uses the relay before its owner has confirmed the new key")
	}
	command := o.find(`(agentmbx relay set \S+ --key [0-9a-f-]+)`, printed)
	for _, h := range append([]*host{o.hosts.studio, o.hosts.laptop}, o.hosts.revoked...) {
		o.run("MBX_HOME=" + h.home + " " + command)
	}
}

func (o *owner) replaceLostKey() {
	block := o.guide.blocks(o.t, "If the key is lost", 1)[0]
	o.backUpThenChange()
	o.set("OLD_FINGERPRINT", o.takeSnapshot().Fingerprint)
	fingerprint := o.find(`fingerprint: (\S+)`, o.run(block))
	o.run(block) // keeps the new key
	testkit.Equal(o.t, "the backup's key", o.find(`relay key +(\S+)`, o.run("railway ssh -- agentmbx relay backup")), fingerprint)
	o.run(quoted(o.t, "railway variable delete MBX_RELAY_REKEY_FROM"))
	o.removeKeyFiles("new.key")
	o.confirmKey(o.platform.latest().log.String())
}

// replaceKeys follows the guide at a terminal, and then deletes the old keys' backups.
func (o *owner) replaceKeys() {
	oldBackup := o.backUpThenChange()
	before := o.rememberKeys()
	testkit.Contains(o.t, "the plan", o.run(o.rekeyCommand()+" --dry-run"), before.fingerprint+" is replaced")
	printed := o.runInTerminal(o.rekeyCommand(), "yes")
	testkit.Equal(o.t, "deployments", o.platform.countDeployments(), before.deployments+1)
	testkit.Contains(o.t, "the refusal", o.mustFail(o.rekeyCommand()+" --yes"), "has finished")
	o.checkNewKeys(before, printed)

	testkit.Contains(o.t, "the result", printed, before.fingerprint+"/"+oldBackup)
	o.runInTerminal(o.find(`(railway ssh -- agentmbx relay backups prune --old-keys)`, printed), "yes")
	if list := o.run("railway ssh -- agentmbx relay backups --json"); strings.Contains(list, before.fingerprint) {
		o.t.Errorf("got backups of the old key:\n%s", list)
	}
}

type keysBefore struct {
	fingerprint, key, identities string
	deployments                  int
}

func (o *owner) rememberKeys() keysBefore {
	p := o.platform
	return keysBefore{o.takeSnapshot().Fingerprint, p.variable("MBX_RELAY_KEY"), p.variable(envIdentity), p.countDeployments()}
}

// checkNewKeys compares the saved files with the service, removes them, and has the hosts confirm.
func (o *owner) checkNewKeys(before keysBefore, printed string) {
	p := o.platform
	saved := func(name string) string { return strings.TrimSpace(readFile(o.t, o.clone, "new-keys", name)) }
	if saved("relay.key") != p.variable("MBX_RELAY_KEY") || saved("backup.key") != p.variable(envIdentity) {
		o.t.Fatal("the saved keys are not the service's")
	}
	newIdentity, oldIdentities, _ := strings.Cut(saved("backup.key"), "\n")
	if oldIdentities != before.identities {
		o.t.Fatal("the service does not have one new identity and all its old ones")
	}
	if len(p.sealed) == 0 && saved("relay.key."+before.fingerprint+".old") != before.key {
		o.t.Error("the old relay key was not saved")
	}
	testkit.Equal(o.t, "MBX_RELAY_REKEY_FROM", p.variable("MBX_RELAY_REKEY_FROM"), "")
	testkit.Equal(o.t, "files that Git would add", o.run("git status --porcelain --untracked-files=all | grep -e new-keys -e ignore || true"), "")
	testkit.Contains(o.t, "the result", printed, o.takeSnapshot().Fingerprint+", was "+before.fingerprint)

	backup := filepath.Join(p.latest().volume, o.find(`(?m)^backup +/data/(backups/\S+)`, printed))
	for identities, opens := range map[string]bool{newIdentity: true, oldIdentities: false} {
		o.backupKey = identities
		_, err := o.try("age -d -o /dev/null -i " + o.exportBackupKey() + " " + backup)
		testkit.Equal(o.t, "the identity opens the new backup", err == nil, opens)
	}
	o.removeKeyFiles("new-keys/*")
	o.confirmKey(printed)
}

// An interruption kills the command before or after a call of Railway's CLI.
type interruption struct{ name, before, after string }

var interruptions = []interruption{
	{name: "keys saved", before: "railway variable set"},
	{name: "identity set", after: "railway variable set " + envIdentity},
	{name: "recipient set", after: "railway variable set MBX_BACKUP_AGE_RECIPIENT"},
	{name: "old fingerprint set", after: "railway variable set MBX_RELAY_REKEY_FROM"},
	{name: "key set", after: "railway variable set MBX_RELAY_KEY"},
	{name: "deploying", after: "railway redeploy"},
	{name: "deployed", before: "railway ssh -- agentmbx relay backup "},
	{name: "backed up", after: "railway ssh -- agentmbx relay backup "},
	{name: "drilled", after: "railway ssh -- agentmbx relay drill"},
	{name: "listed", after: "railway ssh -- agentmbx relay backups"},
	{name: "variable deleted", after: "railway variable delete"},
}

func (o *owner) interruptRekey(i interruption) {
	o.platform.change(func() { o.platform.killBefore, o.platform.killAfter = i.before, i.after })
	out, err := o.try(o.rekeyCommand() + ` --yes || echo "exit code $?"`)
	testkit.NoError(o.t, err)
	testkit.Contains(o.t, "the output after "+i.name, out, "exit code 137")
}

func TestRailwayImageRekey(t *testing.T) {
	o := newOwner(t)
	o.release(repository, testkit.Program(t))
	o.createProject()
	o.deploy(relayURL, "webhook", "https://alerts.example/ops", "https://heartbeat.example/ping", issuerURL, issuerURL+"/deny.jwt", "yes")
	o.removeKeyFiles("relay.key backup.key")
	o.hosts = startHosts(t)

	o.step("interrupted after every step", func() {
		o.backUpThenChange()
		before := o.rememberKeys()
		for _, i := range interruptions {
			o.interruptRekey(i)
		}
		printed := o.run(o.rekeyCommand() + " --yes")
		testkit.Equal(o.t, "deployments", o.platform.countDeployments(), before.deployments+1)
		o.checkNewKeys(before, printed)
	})
	o.step("lost volume", o.loseVolume)
	for _, i := range interruptions {
		o.step("volume lost with "+i.name, func() {
			o.backUpThenChange()
			o.waitForStatus("revocations up to date")
			before := o.rememberKeys()
			o.interruptRekey(i)
			o.platform.loseVolume(o.t)
			o.checkNewKeys(before, o.run(o.rekeyCommand()+" --yes"))
		})
	}
	o.step("sealed keys", o.replaceSealedKeys)
	o.step("lost volume after all", o.loseVolume)
}

func (o *owner) replaceSealedKeys() {
	o.platform.change(func() { o.platform.sealed = []string{"MBX_RELAY_KEY", envIdentity} })
	before, command := o.rememberKeys(), o.rekeyCommand()+" --yes"
	testkit.Contains(o.t, "the refusal", o.mustFail(command), "is sealed")
	all := o.exportBackupKey()
	testkit.Contains(o.t, "the refusal", o.mustFail(command+" --identity <(head -1 "+all+")"), "all its identities")
	testkit.Equal(o.t, "the service", o.rememberKeys() == before, true)
	printed := o.run(command + " --identity " + all)
	testkit.Contains(o.t, "the result", printed, "still sealed")
	o.checkNewKeys(before, printed)
}
