package docs_test

import (
	"sync/atomic"
	"testing"
)

// administration lists the pages about hosts and mail. They share one relay.
var administration = []procedure{
	{page: "docs/operate/queues.md", scenes: []scene{
		{"Trace a message", "mail waits for a paired host that is offline", initRelay + `
systemctl start agentmbx-relay
studio="$HOME/studio"
"$DOCS_BINARY" init --name laptop
"$DOCS_BINARY" init --name studio --home "$studio"
"$DOCS_BINARY" mailbox add reviewer --home "$studio"
"$DOCS_BINARY" daemon --lan-bind 127.0.0.1 --lan-port "$DOCS_LAN_PORT" >"$DOCS_STATE/laptop.log" 2>&1 &
daemon=$!
until token=$("$DOCS_BINARY" pair --json 2>/dev/null); do sleep 0.1; done
sed -n 's/.*"token": *"\([^"]*\)".*/\1/p' <<<"$token" | "$DOCS_BINARY" join "127.0.0.1:$DOCS_LAN_PORT" --home "$studio"
kill "$daemon" && wait "$daemon" || true
agentmbx relay admin invites create --uses 2 --link=false >token.txt
"$DOCS_BINARY" relay set https://relay.example --invite - <token.txt
"$DOCS_BINARY" relay set https://relay.example --invite - --home "$studio" <token.txt
"$DOCS_BINARY" daemon --once --no-lan --home "$studio"
for n in 1 2 3; do "$DOCS_BINARY" send reviewer@studio --subject "Mail $n" --body "Waits."; done
"$DOCS_BINARY" daemon --once --no-lan
ID=$("$DOCS_BINARY" sent | awk '/Mail 1/ { print $1 }')`},
		{"Hold, release or discard items", "the operator has picked the first item", `
SEQ=$(agentmbx relay admin items list --target studio --limit 1 --json-lines | sed -E 's/.*"seq":([0-9]+).*/\1/')`},
	}},
	{page: "docs/operate/move.md", scenes: []scene{
		{"Change the relay's URL", "the relay has a second URL", `
NEW_URL=http://localhost:7374
agentmbx relay admin hosts unblock laptop --yes`},
	}},
	{page: "docs/operate/access.md", scenes: []scene{
		{"Approve a host", "one host has used the invite, and another has asked to enrol", `
"$DOCS_BINARY" init --name ci --home "$HOME/ci"
"$DOCS_BINARY" join --home "$HOME/ci" <invite.txt
"$DOCS_BINARY" init --name tablet --home "$HOME/tablet"
"$DOCS_BINARY" relay set https://relay.example --home "$HOME/tablet"
"$DOCS_BINARY" daemon --once --no-lan --home "$HOME/tablet" || true
FINGERPRINT=$({ "$DOCS_BINARY" doctor --home "$HOME/tablet" || true; } | sed -n 's/.*hosts approve \([0-9a-f-]*\).*/\1/p' | sed -n 1p)`},
		{"Forget idle hosts", "an invited host was last seen long ago", `
systemctl stop agentmbx-relay
"$DOCS_SQL" "$DOCS_ROOT/var/lib/agentmbx-relay/relay.db" "DELETE FROM last_seen; UPDATE enrolments SET enrolled_at = 1 WHERE host_name = 'ci'"
systemctl start agentmbx-relay`},
	}},
	{page: "docs/integrations/accounts.md", sections: []string{"Block or purge an account"}, scenes: []scene{{"Block or purge an account", "one host belongs to an account", `
systemctl stop agentmbx-relay
"$DOCS_SQL" "$DOCS_ROOT/var/lib/agentmbx-relay/relay.db" "INSERT INTO enrolments (host_pubkey, host_name, owner_fp, account, authorized_by, enrolled_at, host_fp)
	VALUES (randomblob(32), 'runner', '', 'acme', 'jwks', 1, '');
	UPDATE totals SET value = value + 1 WHERE name = 'enrolments'"
systemctl start agentmbx-relay`}}},
	{page: "docs/troubleshoot/README.md"},
}

// relaySettings lists the pages that change a relay's settings. They share one relay.
var relaySettings = []procedure{
	{page: "docs/operate/configuration.md", scenes: []scene{
		{"Change a setting", "the operator has saved the example while the relay runs", initRelay + `
systemctl start agentmbx-relay
settings=$DOCS_ROOT/var/lib/agentmbx-relay/agentmbx.yaml
echo "$DOCS_SETTINGS" >>"$settings"`},
	}},
	{page: "docs/operate/monitor.md", scenes: []scene{
		{"Watch a host", "the host studio has enrolled", `
"$DOCS_BINARY" init --name studio --home ~/studio
agentmbx relay admin invites create --link=false | "$DOCS_BINARY" relay set https://relay.example --invite - --home ~/studio
"$DOCS_BINARY" daemon --once --no-lan --home ~/studio`},
		{"Notice a dead relay", "the operator has created a check", `PING_URL="$DOCS_RECEIVER/ping?status=up&msg=OK"`},
		{"What happened last night?", "the heartbeat URL and the metrics token are in effect", `
agentmbx relay status >status.txt
if grep MBX_HEARTBEAT_URL status.txt || curl -sf https://relay.example/metrics; then exit 1; fi
curl -sf -o /dev/null -H "Authorization: Bearer $(cat metrics.token)" https://relay.example/metrics`},
	}},
	{page: "docs/operate/admin.md", except: []string{"From another machine"}, scenes: []scene{ // see TestSSHContextCommands
		{"Over TCP", "the admin API is set to listen on loopback", `
echo MBX_ADMIN_LISTEN=127.0.0.1:7375 >>"$DOCS_ROOT/etc/agentmbx/relay.env"`},
		{"Report a problem", "the configured token is in effect", `
agentmbx relay admin hosts --url https://relay.example:7375 --token-file emergency.token`},
	}},
	{page: "docs/operate/contexts.md", scenes: []scene{
		{"Work with several relays", "the operator is on another machine, which runs a staging relay", `
rm "$DOCS_STATE/service"
cp -p admin.token prod.token
agentmbx relay serve --store-dir ~/staging --port "$DOCS_HOSTED_PORT" >"$DOCS_STATE/staging.log" 2>&1 &
until agentmbx relay status --store-dir ~/staging; do kill -0 $!; sleep 0.1; done`},
	}},
	{page: "docs/operate/alerts.md", scenes: []scene{
		{"Add a channel", "the operator is back on the relay's machine, and has saved the example", `
agentmbx relay context use --none` + installService + `
echo "$DOCS_RECEIVER/slack" >"$DOCS_ROOT/etc/agentmbx/slack-url"
echo "$DOCS_CHANNEL" >>"$settings"`},
		{"Resolve a delivery", "the relay was killed while it sent an alert", `
ID=01JH0K3V5M8Q2R7T9W4X6Y1Z0A
systemctl stop agentmbx-relay
"$DOCS_SQL" "$DOCS_ROOT/var/lib/agentmbx-relay/relay.db" "INSERT INTO deliveries (id, channel, recipient, kind, subject, alerts, state, created_at, started_at, attempts, parts, confirmed, error, mark, asked, text)
	VALUES ('$ID', 'ops', '#ops', 'crashed', '', 1, 'sending', $(date +%s)000, $(date +%s)000, 1, 1, 0, '', '', 0, 'the relay was killed');
	UPDATE totals SET value = value + 1 WHERE name = 'sending deliveries'"
systemctl start agentmbx-relay`},
	}},
}

//test:slow
func TestAdministrationCommands(t *testing.T) {
	t.Parallel()
	requireProgram(t, "bash", "curl", "awk", "sed")
	newSession(t).follow(administration)
}

//test:slow
func TestSettingsCommands(t *testing.T) {
	t.Parallel()
	requireProgram(t, "bash", "curl", "grep", "base64")
	s := newSession(t)
	firstExample := func(name string) string { return s.local(read(t, name).blocks[0].text) }
	s.env = append(s.env,
		"DOCS_RECEIVER="+countRequests(t, new(atomic.Int32)), // for Slack and the heartbeat service
		"DOCS_BACKUP_SCHEDULE=",                              // the example sets it
		"DOCS_SETTINGS="+firstExample("docs/operate/configuration.md"),
		"DOCS_CHANNEL="+firstExample("docs/operate/alerts.md"))
	s.follow(relaySettings)
}
