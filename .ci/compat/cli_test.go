package compat

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
)

var (
	completion = regexp.MustCompile(`(?m)^([a-z][\w-]*)\t`)
	flagLine   = regexp.MustCompile(`(?m)^  (?:(-\w), |    )(--[\w-]+)( \S+)?(?:  |$)`)
)

// TestCommandsAndFlags reads only the names that cobra prints, not the descriptions.
func TestCommandsAndFlags(t *testing.T) {
	t.Parallel()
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

// TestCommandOutput compares exit codes and JSON output on the same stored data.
func TestCommandOutput(t *testing.T) {
	t.Parallel()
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
	t.Parallel()
	requireKept(t, 220, func(b build) set {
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

// TestAccessCommandOutput is like TestCommandOutput, for the commands that 0.8.0 added.
func TestAccessCommandOutput(t *testing.T) {
	t.Parallel()
	requireKept(t, 120, func(b build) set {
		d, found := newDeployment(t, b), set{}
		d.start()
		for _, line := range []string{
			"relay admin tokens list",
			"relay admin tokens create extra",
			"relay admin tokens revoke extra --reason test --yes",
			"relay admin move",
			"relay admin move withdraw --reason test --yes",
			"relay admin move announce http://127.0.0.1:1 --reason test --dry-run",
			"relay admin hosts revoke alpha --stolen --reason test --dry-run",
			"relay admin invites create --link",
			"relay context add here --store-dir relay",
			"relay context list",
			"relay init --store-dir fresh --public-url https://relay.invalid",
			"pair --relay --home studio",
			"pair --cancel --home studio",
			"join --home newcomer --name newcomer " + d.link("invite"),
		} {
			d.recordOutput(found, line)
		}
		return found
	})
}

// recordOutput adds the exit status and JSON fields of a command to found.
func (s *sandbox) recordOutput(found set, line string) {
	code, output := s.try(line)
	found[fmt.Sprintf("%s: exit status %d", line, code)] = true
	if output != nil {
		found.addFields(line+": JSON ", output)
	}
}

// TestRemoteCommandOutput is like TestCommandOutput, for a remote relay. It also mixes the versions
// of the command and the relay.
func TestRemoteCommandOutput(t *testing.T) {
	t.Parallel()
	record := func(t *testing.T, command, relay build) set {
		d, found := newWithWaitingMail(t), set{}
		d.binary, d.env = relay.binary, append(d.env, "MBX_ADMIN_LISTEN=127.0.0.1:0")
		remote := d.using(command).with("MBX_RELAY_DIR=", "MBX_ADMIN_URL="+d.start().adminURL(), "MBX_ADMIN_TOKEN_FILE=tokens/owner")
		d.awaitCopy()
		for _, line := range []string{
			"relay admin queues list",
			"relay admin items list",
			"relay admin hosts list",
			"relay admin hosts revoke home --reason test --yes",
			"relay admin hosts revoke laptop --stolen --reason test --yes",
			"relay admin invites create",
			"relay admin tokens create extra",
			"relay admin tokens revoke extra --reason test --yes",
			"relay admin tokens revoke owner-child --stolen --reason test --yes",
			"relay admin tokens list",
			"relay backup copy.db.age",
			"relay drill copy.db.age --upload --identity age-identity.txt",
			"relay restore copy.db.age --upload --restart --dry-run",
			"relay backups prune --dry-run",
			"relay config reload",
			"relay rotate-epoch",
		} {
			remote.recordOutput(found, line)
			if !found[line+": exit status 0"] {
				t.Errorf("%s: the %s command fails at the %s relay", line, command.name, relay.name)
			}
		}
		return found
	}
	released := record(t, release, release)
	for _, mix := range [][2]build{{current, current}, {release, current}, {current, release}} {
		t.Run(mix[0].name+" command, "+mix[1].name+" relay", func(t *testing.T) {
			t.Parallel()
			requireIntended(t, released.without(record(t, mix[0], mix[1])))
		})
	}
}
