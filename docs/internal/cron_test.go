package docs_test

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/relay/util/input"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// cronHelpers defines cron, which runs a command as cron does and prints what it would mail.
// The folder usr/bin replaces the package's. Its agentmbx finds the session's service.
const cronHelpers = `
mkdir -p "$DOCS_ROOT/usr/bin"
printf '#!/bin/sh\nDOCS_ROOT=%q DOCS_STATE=%q DOCS_BINARY=%q exec %q "$@"\n' \
	"$DOCS_ROOT" "$DOCS_STATE" "$DOCS_BINARY" "$DOCS_STUBS/agentmbx" >"$DOCS_ROOT/usr/bin/agentmbx"
chmod +x "$DOCS_ROOT/usr/bin/agentmbx"
cron() (
	cd
	env -i HOME="$HOME" LOGNAME=operator SHELL=/bin/sh PATH="$DOCS_ROOT/usr/bin:/usr/bin:/bin" /bin/sh -c "$1" </dev/null 2>&1
)
silent() {
	mail=$(cron "$1") || mail="exit code $?: $mail"
	[ -z "$mail" ] || { echo "$1: $mail"; exit 1; }
}
fails() {
	if mail=$(cron "$1"); then exit 1; fi
	[[ $mail == *"agentmbx: "* ]] || exit 1
}
age_copies() { # MINUTES
	at=$(($(date +%s) - $1 * 60))
	touch -t "$(date -d "@$at" +%Y%m%d%H%M 2>/dev/null || date -r "$at" +%Y%m%d%H%M)" ~/relay-backups/*
}
want_copies() { [ "$(ls -A ~/relay-backups | wc -l)" -eq $(($1 * 2)) ]; }
check_line() { # FOLDER LINE
	fails "$2"
	mkdir "$1"
	silent "$2"
	silent "$2"
	[ "$(ls -A "$1" | wc -l)" -eq 4 ]
	silent "${2/--keep 30/--keep 2}"
	[ "$(ls -A "$1" | wc -l)" -eq 4 ]
	for copy in "$1"/*.db.age; do agentmbx relay verify "$copy"; done
}
`

// cronInput matches an unescaped % and what follows it, which cron passes as standard input.
var cronInput = regexp.MustCompile(`([^\\])%.*`)

// cronCommands returns the commands that cron would run for the lines of b, quoted for a shell.
func (s *session) cronCommands(b block) (commands []string) {
	for line := range strings.Lines(b.text) {
		fields := strings.SplitN(strings.TrimSpace(line), " ", 6)
		testkit.NoError(s.t, jobs.CheckSchedule(strings.Join(fields[:5], " ")))
		command := strings.ReplaceAll(cronInput.ReplaceAllString(fields[5], "$1"), `\%`, "%")
		commands = append(commands, input.ShellQuote(s.local(command)))
	}
	return commands
}

//test:slow
func TestCrontabLines(t *testing.T) {
	t.Parallel()
	requireProgram(t, "bash", "curl")
	s := newSession(t)
	var lines []string
	for _, name := range run {
		for _, b := range slices.DeleteFunc(read(t, name).blocks, func(b block) bool { return b.lang != "crontab" }) {
			lines = append(lines, s.cronCommands(b)...)
		}
	}
	if len(lines) != 2 {
		t.Fatalf("got %q; want one line for a server, and one for a context", lines)
	}
	fmt.Fprintf(&s.script, "lines=(%s)\n", strings.Join(lines, " "))
	s.script.WriteString(s.rewrite.Replace(cronHelpers + initRelay + `
echo MBX_ADMIN_LISTEN=127.0.0.1:7375 >>"$DOCS_ROOT/etc/agentmbx/relay.env"
systemctl start agentmbx-relay
agentmbx relay backup # the scheduled one
__at 'the line for a server'
check_line "$DOCS_ROOT/mnt/usb/relay" "${lines[0]}"

__at 'the line for a context'
ln -sf "$DOCS_BINARY" "$DOCS_ROOT/usr/bin/agentmbx"
(umask 077; agentmbx relay admin tokens create cron >prod.token)
"$DOCS_BINARY" relay context add prod --url https://relay.example:7375 --token-file prod.token
fails "${lines[1]}"
mkdir ~/relay-backups
leftover=~/relay-backups/relay-20200101T000000Z-000001.db.age.1.partial # of a download that was killed
touch "$leftover"
silent "${lines[1]}"
rm "$leftover"
want_copies 1
agentmbx relay log --op drill --actor token:cron | grep -q passed

__at 'the next 23 hours'
silent "${lines[1]}"
age_copies $((23 * 60))
silent "${lines[1]}"
want_copies 1

__at 'the next day, and after a weekend'
age_copies $((24 * 60 - 5))
silent "${lines[1]}"
want_copies 2
age_copies $((3 * 24 * 60))
silent "${lines[1]/--keep 30/--keep 2}"
want_copies 2
for copy in ~/relay-backups/*.db.age; do agentmbx relay verify "$copy"; done

__at 'a relay that is down'
systemctl stop agentmbx-relay
silent "${lines[1]}"
age_copies $((24 * 60))
fails "${lines[1]/--keep 30/--keep 1}"
want_copies 2
`))
	s.run()
}
