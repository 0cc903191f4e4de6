package compat

import (
	"regexp"
	"strings"
	"testing"
)

var (
	completion = regexp.MustCompile(`(?m)^([a-z][\w-]*)\t`)
	flagLine   = regexp.MustCompile(`(?m)^  (?:(-\w), |    )(--[\w-]+)( \S+)?(?:  |$)`)
	firstCell  = regexp.MustCompile(`(?m)^\|[^|]*`)
	codeSpan   = regexp.MustCompile("`[^`]+`")
)

// TestCommandsAndFlags reads only the names that cobra prints, not the descriptions.
func TestCommandsAndFlags(t *testing.T) {
	requireKept(t, 900, func(b build) set {
		s, found := newSandbox(t, b), set{}
		var visit func(command, parentHelp string)
		visit = func(command, parentHelp string) {
			help := s.run(command + " --help")
			if help == parentHelp {
				return // the completion was an argument, not a subcommand
			}
			name := "agentmbx" + command
			found[name] = true
			for _, m := range flagLine.FindAllStringSubmatch(help, -1) {
				short, long, value := m[1], m[2], ""
				if m[3] != "" && !strings.Contains(m[3], "[=") {
					value = " VALUE"
				}
				found[name+" "+long+value] = true
				if short != "" {
					found[name+" "+short+value] = true
				}
			}
			for _, m := range completion.FindAllStringSubmatch(s.run("__complete"+command, ""), -1) {
				visit(command+" "+m[1], help)
			}
		}
		visit("", "")
		visit(" generate", "") // hidden, but packagers use it
		return found
	})
}

// TestSettings compares the keys and variables in each binary's table of settings.
func TestSettings(t *testing.T) {
	requireKept(t, 110, func(b build) set {
		s, found := newSandbox(t, b), set{}
		s.run("generate settings settings.md")
		for _, cell := range firstCell.FindAllString(readFile(t, s.dir, "settings.md"), -1) {
			for _, name := range codeSpan.FindAllString(cell, -1) {
				found["setting "+name] = true
			}
		}
		return found
	})
}

// TestVariables also covers the variables that are not relay settings.
func TestVariables(t *testing.T) {
	requireKept(t, 50, func(b build) set { return constants(t, b, `^(MBX|IBEX|RAILWAY)(_[A-Z0-9]+)+$`) })
}

// TestCommandOutput compares exit codes and JSON output on the same stored data.
func TestCommandOutput(t *testing.T) {
	requireKept(t, 250, func(b build) set {
		f, found := newFixture(t, b), set{}
		f.startRelay()
		for _, line := range []string{
			"version",
			"version --no-such-flag",
			"init --name fresh",
			"init --name again",
			"mailbox add reviewer",
			"mailbox",
			"send reviewer --subject test --body test",
			"daemon --once --no-lan",
			"log",
			"relay quarantine list",
			"read 01MAN81E94YYKPFA0HBJRT8ARA",
			"read 01MAN81E94YYKPFA0HBJRT8ARA --home studio",
			"ack 01MAN81E94YYKPFA0HBJRT8ARA --home studio --did merged",
			"inbox reviewer --all --home studio",
			"sent --home laptop",
			"peers --home laptop",
			"relay admin token admin.token",
			"relay admin queues list",
			"relay admin queues show beta",
			"relay admin enrolments show beta",
			"relay admin items list",
			"relay admin quarantine list",
			"relay backups",
			"relay verify client-keys.json",
			"relay rotate-epoch",
		} {
			f.recordOutput(found, line)
		}
		return found
	})
}

// TestPolicyCommandOutput is like TestCommandOutput, for the commands that 0.7.0 added.
func TestPolicyCommandOutput(t *testing.T) {
	requireKeptFrom(t, releases[1:], 220, func(b build) set {
		f, found := unpack(t, b, fixture070), set{}
		f.useBucket()
		f.enrol(f.startRelay(), "waiting", "")
		for _, line := range []string{
			"relay admin enrolments pending",
			"relay admin enrolments approve waiting --yes",
			"relay admin enrolments reject unknown --reason test --yes",
			"relay admin enrolments forget stolen --reason test --dry-run",
			"relay admin invites list",
			"relay admin invites create",
			"relay admin quotas list",
			"relay admin quotas set beta --items 9 --reason test --yes",
			"relay admin quotas unset beta --reason test --yes",
			"relay admin rejections list",
			"relay admin trace " + textAt(f.expected, "store.lists.items.0.id"),
			"relay admin replicas",
			"relay admin accounts list",
			"relay admin maintenance on --reason test --yes",
			"relay admin maintenance off --reason test --yes",
			"relay backup",
			"relay config check",
		} {
			f.recordOutput(found, line)
		}
		return found
	})
}

// recordOutput adds the exit status and JSON fields of a command to found.
func (s *sandbox) recordOutput(found set, line string) {
	cmd := s.command(line + " --json")
	out, _ := cmd.Output() // a failure is recorded as its exit status
	found[line+": "+cmd.ProcessState.String()] = true
	if len(out) > 0 {
		found.addFields(line+": JSON ", decode(s.t, string(out)))
	}
}
