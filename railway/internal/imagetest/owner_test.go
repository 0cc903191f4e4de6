//go:build integration && linux

package imagetest

import (
	"context"
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/backup/offsite/s3test"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// An owner runs a relay on the platform, from a clone of the repository.
type owner struct {
	t        *testing.T // the current step
	platform *platform
	edge     *edge
	guide    guide
	hosts    *hosts

	home, clone, origin string
	variables           []string // that the guide says to set in the shell
	screen              strings.Builder
	passwordManager     []string // the key files that the owner has saved
	backupKey           string   // the newest backup.key among them
}

func newOwner(t *testing.T) *owner {
	requireNamespaces(t)
	certificate := registerDomains(t)
	o := &owner{t: t, home: t.TempDir(), clone: t.TempDir(), origin: t.TempDir(), platform: startPlatform(t)}
	o.edge = startEdge(t, certificate, o.platform)
	o.install("railway", testkit.Must(os.Executable()))
	o.install("ssh", testkit.Must(os.Executable()))
	o.install("npm", testkit.Must(filepath.Abs("testdata/npm")))
	o.set("MBX_TEST_SERVICE_DIR", suiteVariable(t, "MBX_TEST_SERVICE_DIR"))
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("%s\nalerts:\n%s", o.platform.logs(), &o.edge.alerts)
		}
	})
	return o
}

func (o *owner) install(name, program string) {
	runScript(o.t, "/usr/local/bin", `ln -sfn "$1" "$2"`, program, name)
}

// release commits a source tree to the clone's origin. The owner installs its program, which builds of that commit also produce.
func (o *owner) release(source, program string) (commit string) {
	runScript(o.t, source, `
export GIT_CONFIG_GLOBAL=/dev/null GIT_DIR=$1
git init --bare --initial-branch main
git --work-tree=. -c core.compression=0 add --all
git --work-tree=. -c user.name=test -c user.email=test@relay.example commit -m release
[ -d "$2/.git" ] || env -u GIT_DIR git clone --config merge.stat=false "$1" "$2"`, o.origin, o.clone)
	commit = strings.TrimSpace(runScript(o.t, o.origin, "git rev-parse HEAD"))
	o.install("agentmbx", program)
	o.platform.builder.prepare(o.t, source, commit, program)
	o.guide = readGuide(o.t, source)
	return commit
}

func (o *owner) set(name, value string) { o.variables = append(o.variables, name+"="+value) }

func (o *owner) execute(input string, args ...string) (string, error) {
	o.t.Helper()
	ctx, cancel := context.WithTimeout(o.t.Context(), testkit.Timeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, args[0], args[1:]...)
	cmd.Dir, cmd.Stdin, cmd.WaitDelay = o.clone, strings.NewReader(input), time.Minute
	cmd.Env = append([]string{"HOME=" + o.home, "PATH=/usr/local/bin:/usr/bin:/bin"}, o.variables...)
	out, err := cmd.CombinedOutput()
	text := strings.ReplaceAll(string(out), "\r\n", "\n")
	o.screen.WriteString(text)
	o.t.Logf("$ %s\n%s", args[len(args)-1], text)
	return text, err
}

// try runs commands in the clone until one fails, and returns all that they printed.
func (o *owner) try(commands string) (string, error) {
	o.t.Helper()
	out, err := o.execute("", "bash", "-euo", "pipefail", "-c", commands)
	return testkit.WithoutSlowNotices(out), err
}

// run is like try for commands that must succeed. It then waits for any deployment that they began.
func (o *owner) run(commands string) string {
	o.t.Helper()
	out, err := o.try(commands)
	testkit.NoError(o.t, err)
	if d := o.platform.latest(); d != nil {
		testkit.NoError(o.t, d.wait())
	}
	return out
}

// runInTerminal runs commands that ask questions, and types the answers.
func (o *owner) runInTerminal(commands string, answers ...string) string {
	o.t.Helper()
	out, err := o.execute(strings.Join(answers, "\n")+"\n", "script", "/dev/null", "--quiet", "--return", "--command", "set -eu\n"+commands)
	testkit.NoError(o.t, err)
	return out
}

// mustFail runs a command that must fail, and returns what it printed.
func (o *owner) mustFail(command string) string {
	o.t.Helper()
	out, err := o.try(command)
	if err == nil {
		o.t.Fatalf("%s succeeded; want a failure", command)
	}
	return out
}

// paste runs a block as a shell at a terminal does, which goes on after a command has failed.
func (o *owner) paste(block string) (string, error) {
	o.t.Helper()
	return o.try(pasted + block)
}

const pasted = "set +euo pipefail\n"

// follow pastes every block of a section of the guide.
func (o *owner) follow(section string, blocks int) (out string) {
	o.t.Helper()
	for _, block := range o.guide.blocks(o.t, section, blocks) {
		out += o.run(pasted + block)
	}
	return out
}

// find returns what the pattern's group matches in a command's output.
func (o *owner) find(pattern, out string) string {
	o.t.Helper()
	match := regexp.MustCompile(pattern).FindStringSubmatch(out)
	if match == nil {
		o.t.Fatalf("got no %s in:\n%s", pattern, out)
	}
	return match[1]
}

type snapshot struct{ Fingerprint, Epoch, Version string }

func (o *owner) takeSnapshot() (s snapshot) {
	o.t.Helper()
	testkit.NoError(o.t, json.Unmarshal([]byte(o.run("agentmbx railway snapshot "+relayURL)), &s))
	return s
}

// step runs one of the owner's jobs as a subtest, and then checks what must hold after every job.
func (o *owner) step(name string, job func()) {
	parent := o.t
	passed := parent.Run(name, func(t *testing.T) {
		o.t = t
		job()
		o.hosts.checkMail(t)
		o.hosts.checkRevoked(t)
		o.checkHealth()
		o.checkOutput()
	})
	o.t = parent
	if !passed {
		parent.FailNow()
	}
}

func (o *owner) checkHealth() {
	testkit.Contains(o.t, "railway check", o.run(quoted(o.t, "railway ssh -- agentmbx railway check")), "railway check: healthy")
	o.run("railway ssh -- agentmbx relay status")

	d := o.platform.latest()
	testkit.Equal(o.t, "exits of the container", d.exits.Load(), 0)
	process := o.run("railway ssh -- grep -e ^Name -e ^Uid /proc/1/status")
	testkit.Equal(o.t, "PID 1", strings.Join(strings.Fields(process), " "), "Name: agentmbx Uid: 10001 10001 10001 10001")
	// A root shell must leave no file that the relay cannot use. find fails if a job removes a file meanwhile.
	testkit.Equal(o.t, "files of other users", o.run("find "+d.volume+" ! -uid 10001 -printf %P 2>/dev/null || true"), "lost+found")
	_, err := o.execute("", d.shellCommand(d.image.Healthcheck.Test[1])...)
	testkit.Succeeds(o.t, "the image's HEALTHCHECK", err)
}

// impossibleAdvice matches what the owner cannot do on Railway, or only by losing the shell.
var impossibleAdvice = regexp.MustCompile(`(?i).*(systemctl|journalctl|\bstop (it|(the|this|that|your) (\w+ )?(relay|service|deployment))\b|` +
	`\bremove (the|this|that|your) deployment|deployment.* remove it\b).*`)

// checkOutput checks everything that the owner can have read so far.
func (o *owner) checkOutput() {
	for where, text := range map[string]string{
		"the terminal": o.screen.String(), "the log": o.platform.logs(), "an alert": o.edge.alerts.String(),
	} {
		for _, line := range impossibleAdvice.FindAllString(text, -1) {
			o.t.Errorf("%s has advice that does not work on Railway: %s", where, line)
		}
		checkNoSecret(o.t, where, text, append(o.readKeys(), s3test.SecretAccessKey))
	}
	o.platform.mu.Lock()
	defer o.platform.mu.Unlock()
	checkNoSecret(o.t, "an argument of railway", strings.Join(o.platform.commands, "\n"), o.readKeys())
}

// readKeys returns the private keys that the owner has saved.
func (o *owner) readKeys() (keys []string) {
	texts := slices.Clone(o.passwordManager)
	for _, file := range testkit.Must(filepath.Glob(o.clone + "/*.key")) {
		texts = append(texts, readFile(o.t, file))
	}
	for line := range strings.Lines(strings.Join(texts, "\n")) {
		if line = strings.TrimSpace(line); line != "" && line[0] != '#' {
			keys = append(keys, line)
		}
	}
	if len(keys) < 2 {
		o.t.Fatalf("got %d key files; want the relay's key and the backup key", len(keys))
	}
	return keys
}

func checkNoSecret(t *testing.T, where, text string, secrets []string) {
	t.Helper()
	for _, secret := range secrets {
		if strings.Contains(text, secret) {
			t.Errorf("%s contains a secret", where)
		}
	}
}
