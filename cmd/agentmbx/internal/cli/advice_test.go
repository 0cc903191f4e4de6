package cli

import (
	"regexp"
	"slices"
	"strings"
	"testing"
)

// serverAdvice matches steps that fail on Railway, which has no systemd, and a shell only beside a running relay.
var serverAdvice = regexp.MustCompile(`(?i)\bstop (it|all|every|one|that|this|the (relay|replica|copy|other))\b|` +
	`systemctl|journalctl|\bsudo\b|/etc/agentmbx|send SIGHUP|remove (it, then|th\w+ deployment)`)

// notOnRailway lists the files and folders whose messages may give such a step, with the reason.
var notOnRailway = []string{
	"relay/host/", "cli/hostcmd/", "relay/authority/devissuer/", // not about a relay
	"relay/evidence/sink/jsonl.go", "backup/restore/rollback.go", // about another program
	"sqlite/internal/tsimport/", "backup/restore/current_store.go", // about a TypeScript relay
	"config/service.go", "rekey/systemd.go", "relaycmd/init", "connect/select.go", "cmdutil/streams.go", // only with the systemd service or sudo
	"internal/ssh/", "connect/ssh.go", "config/contexts.go", "relaycmd/context.go", // about an SSH context's own server
	"internal/suggest/",                                      // it reads messages, and prints none
	"relay/store/sqlite/lock.go", "railway/check_service.go", // they compare the two deployments
	"relay/mail_damage.go",             // DamageText replaces the released constant
	"storage/rekey_folder.go",          // it names the variables on Railway
	"admin/describe/restore_advice.go", // it uses the platform that the relay reports
}

// Every other message, condition and screen must pass such a step to display.Advice.
func TestAdviceFitsRailway(t *testing.T) {
	t.Parallel()
	for position, text := range programTexts(t, true) {
		exempt := slices.ContainsFunc(notOnRailway, func(path string) bool { return strings.Contains(position.Filename, path) })
		if step := serverAdvice.FindString(text); step != "" && !exempt {
			t.Errorf("%s: %q does not work on Railway: reword it, or use display.Advice", position, step)
		}
	}
}
