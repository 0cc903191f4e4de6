package docs_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// TestAgentAuthorsPath follows the guides for an agent's author in reading order. The tutorial finds
// the home, the daemon and the worker of the first guide, and a relay that is not close by.
//
//test:slow
func TestAgentAuthorsPath(t *testing.T) {
	t.Parallel()
	requireProgram(t, "bash", "curl", "grep", "jq", "tr", "mkfifo")
	const name = "docs/start/agents.md"
	s := newSession(t)
	port := s.rewrite.Replace("7374")
	s.rewrite = strings.NewReplacer("127.0.0.1:7374", testkit.DelayingProxy(t, "127.0.0.1:"+port), "--timeout 1m", "--timeout 5m")
	s.afterwards = `
[ "$(agentmbx send reviewer@laptop --home "$HOME/studio" --subject Shout --body far --wait-reply --timeout 5m --raw)" = FAR ]
if grep -E 'enrol-failed|rejected' daemon.log; then exit 1; fi`
	s.follow([]procedure{{page: name, scenes: []scene{
		{"Run a worker", "the daemon has started", `
until [ "$(agentmbx status --json | jq .daemon_runs)" = true ]; do kill -0 $!; sleep 0.1; done`},
		{"Take a turn", "two workers get a message to everyone, and come to rest after one reply", `
agentmbx work --mailbox lead -- cat >lead.log 2>&1 &
id=$(agentmbx send '*' --from lead --subject Status --body '$(touch injected)' --json | jq -r .id)
until [ "$(agentmbx status --json | jq -c '[.mailboxes[].open]')" = "[0,1,0]" ]; do kill -0 $!; sleep 0.1; done
[ "$(agentmbx thread "$id" --json | jq -c '[.messages[].from]')" = '["lead@laptop","reviewer@laptop"]' ]
[ ! -e injected ]
agentmbx ack "$id" --mailbox owner`},
		{"Connect an MCP client", "the thread has the reply", `
[ "$(agentmbx thread "$id" --json | jq -r '.messages[1].body')" = Planned. ]`},
	}}, {page: connectHosts.page, sections: []string{"On one machine"}}, connectHosts})
	text := testkit.Must(os.ReadFile(filepath.Join(root, "docs/hosts/mcp.md")))
	documented := regexp.MustCompile(`mbx_\w+`).FindAllString(string(text), -1)
	documented = slices.Compact(slices.Sorted(slices.Values(documented)))
	for _, client := range []string{"claude", "codex", "gemini"} {
		served := testkit.Must(os.ReadFile(filepath.Join(s.dir, "state", client+".tools")))
		testkit.EqualSlices(t, client+"'s tools", strings.Fields(string(served)), documented)
	}
}

// TestWorkerService follows the guide's steps, and then starts the worker with the folder and the
// variables that systemd would take from the unit and its override.
//
//test:slow
func TestWorkerService(t *testing.T) {
	t.Parallel()
	requireProgram(t, "bash", "install")
	blocks := read(t, "docs/hosts/workers.md").blocks
	steps := blocks[slices.IndexFunc(blocks, func(b block) bool { return b.section == "Run a worker as a service" })].text
	home, program := t.TempDir(), testkit.Program(t)
	shell := func(script string) string {
		cmd := exec.Command("bash", "-ec", script, program)
		cmd.Dir, cmd.Env = home, []string{"HOME=" + home, "PATH=" + home + "/my tools:/usr/bin:/bin"}
		out, err := cmd.CombinedOutput()
		testkit.Succeeds(t, string(out), err)
		return string(out)
	}
	shell(`"$0" init --name desk; systemctl() { :; }
printf '#!/bin/sh\npwd\n' | install -D /dev/stdin "my tools/runtime"; echo '#!/usr/bin/env runtime' >agent.py
` + steps)

	unit := testkit.Must(os.ReadFile(filepath.Join(root, "docs/install/agentmbx-work@.service")))
	override := testkit.Must(os.ReadFile(filepath.Join(home, ".config/systemd/user/agentmbx-work@reviewer.service.d/override.conf")))
	settings := map[string]string{}
	for line := range strings.Lines(strings.NewReplacer("%h", home, "%i", "reviewer").Replace(string(unit) + string(override))) {
		name, value, _ := strings.Cut(strings.Trim(strings.TrimPrefix(line, "Environment="), "\"\n"), "=")
		settings[name] = value
	}
	service := exec.Command(program, strings.Fields(os.Expand(settings["ExecStart"], func(name string) string { return settings[name] }))[1:]...)
	service.Dir, service.Env = settings["WorkingDirectory"], []string{"HOME=" + home, "PATH=" + settings["PATH"]}
	worker := testkit.Start(t, service)
	worker.WaitForText("ready", 1)
	testkit.Contains(t, "the task's folder", shell(`"$0" send reviewer --subject s --body b --wait-reply --timeout 5m --raw`), "/agents/reviewer\n")
	testkit.Equal(t, "warnings", strings.Contains(worker.Output.String(), "WARN"), false)
	shell(`"$0" mailbox remove reviewer`)
	testkit.Contains(t, "exit codes without a restart", settings["RestartPreventExitStatus"], fmt.Sprint(worker.Wait()))
}

// TestGitHandOver runs the guide's script as a worker's command, and gives it a large commit and false references.
//
//test:slow
func TestGitHandOver(t *testing.T) {
	t.Parallel()
	requireProgram(t, "bash", "git", "jq", "python3")
	blocks := slices.DeleteFunc(read(t, "docs/hosts/workers.md").blocks, func(b block) bool { return b.section != "Hand over a large change" })
	handOver, script := blocks[0].text, blocks[1].text
	home := t.TempDir()
	testkit.NoError(t, os.Symlink(testkit.Program(t), filepath.Join(home, "agentmbx")))
	testkit.NoError(t, os.WriteFile(filepath.Join(home, "review"), []byte(script), 0o700))
	shell := func(script string, args ...string) *exec.Cmd {
		cmd := exec.Command("bash", append([]string{"-ec", script}, args...)...)
		cmd.Dir, cmd.Env = home, []string{"HOME=" + home, "PATH=" + home + ":" + os.Getenv("PATH")}
		return cmd
	}
	run := func(script string, args ...string) string {
		out, err := shell(script, args...).CombinedOutput()
		testkit.Succeeds(t, string(out), err)
		return string(out)
	}
	run(`agentmbx init --name studio
echo 'import sys; lines = sys.stdin.read().splitlines(); print(lines[0], lines[-1])' >agent.py
git config --global user.name Author; git config --global user.email author@example.org
git init --bare origin; git clone origin author; git clone origin clone
cd author; seq 400000 >large; git add large; git commit -m "Add a large file"`)
	worker := testkit.Start(t, shell("cd clone; exec agentmbx work --mailbox reviewer -- ~/review"))
	worker.WaitForText("ready", 1)
	testkit.Contains(t, "the reply", run("cd author\n"+handOver), "Please review. +400000\n")

	commit := strings.TrimSpace(run("git -C author rev-parse HEAD"))
	const wantFailure = `agentmbx send reviewer --subject s --body b --wait-reply --raw "$@" || echo "exit code $?"`
	for _, flag := range []string{
		"--tag=no-reference", "--ref=HEAD", "--ref=--upload-pack=touch ran", "--ref=" + commit[:12],
		"--ref=" + commit + ":refs/heads/moved", "--ref=" + commit + "\n", "--ref=" + strings.Repeat("0", len(commit)),
	} {
		testkit.Contains(t, flag, run(wantFailure, "bash", flag), "exit code 1")
	}
	run(`[ ! -e clone/ran ] && [ -z "$(git -C clone branch --list moved)" ]`)
	worker.Stop()
}
