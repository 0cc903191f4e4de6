package docs_test

import "testing"

var administration = []procedure{
	{page: "docs/operate/queues.md", scenes: []scene{
		{"Trace a message", "mail waits for a paired host that is offline", `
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
"$DOCS_BINARY" relay set https://relay.example
"$DOCS_BINARY" relay set https://relay.example --home "$studio"
"$DOCS_BINARY" daemon --once --no-lan --home "$studio"
for n in 1 2 3; do "$DOCS_BINARY" send reviewer@studio --subject "Mail $n" --body "Waits."; done
"$DOCS_BINARY" daemon --once --no-lan
ID=$("$DOCS_BINARY" sent | awk '/Mail 1/ { print $1 }')`},
		{"Hold, release or discard items", "the operator has picked the first item", `
SEQ=$(agentmbx relay admin items list --target "$HOST" --limit 1 --json-lines | sed -E 's/.*"seq":([0-9]+).*/\1/')`},
	}},
	{page: "docs/operate/monitor.md"},
	{page: "docs/operate/access.md", scenes: []scene{
		{"Approve a host", "the relay requires approval, and a new host has asked to enrol", `
echo MBX_RELAY_AUTHORITY=approval >>"$DOCS_ROOT/etc/agentmbx/relay.env"
systemctl restart agentmbx-relay
"$DOCS_BINARY" init --name tablet --home "$HOME/tablet"
"$DOCS_BINARY" relay set https://relay.example --home "$HOME/tablet"
"$DOCS_BINARY" daemon --once --no-lan --home "$HOME/tablet"
FINGERPRINT=$({ "$DOCS_BINARY" doctor --home "$HOME/tablet" || true; } | sed -n 's/.*hosts approve \([0-9a-f-]*\).*/\1/p' | sed -n 1p)`},
		{"Forget idle hosts", "an invited host was last seen long ago", `
"$DOCS_BINARY" relay set https://relay.example --home "$HOME/tablet" --invite - <invite.txt
systemctl stop agentmbx-relay
"$DOCS_SQL" "$DATA/relay.db" "DELETE FROM last_seen; UPDATE enrolments SET enrolled_at = 1 WHERE host_name = 'tablet'"
systemctl start agentmbx-relay`},
	}},
	{page: "docs/integrations/accounts.md", sections: []string{"Block or purge an account"}, scenes: []scene{{"Block or purge an account", "one host belongs to an account", `
systemctl stop agentmbx-relay
"$DOCS_SQL" "$DATA/relay.db" "INSERT INTO enrolments (host_pubkey, host_name, owner_fp, account, authorized_by, enrolled_at, host_fp)
	VALUES (randomblob(32), 'runner', '', 'acme', 'jwks', 1, '');
	UPDATE totals SET value = value + 1 WHERE name = 'enrolments'"
systemctl start agentmbx-relay`}}},
	{page: "docs/operate/alerts.md", sections: []string{"Resolve a delivery"}, scenes: []scene{{"Resolve a delivery", "the relay was killed while it sent an alert", `
ID=01JH0K3V5M8Q2R7T9W4X6Y1Z0A
systemctl stop agentmbx-relay
"$DOCS_SQL" "$DATA/relay.db" "INSERT INTO deliveries (id, channel, recipient, kind, subject, alerts, state, created_at, started_at, attempts, parts, confirmed, error, mark, asked, text)
	VALUES ('$ID', 'ops', '#ops', 'crashed', '', 1, 'sending', 1800000000000, 1800000000000, 1, 1, 0, '', '', 0, 'the relay was killed');
	UPDATE totals SET value = value + 1 WHERE name = 'sending deliveries'"
systemctl start agentmbx-relay`}}},
	{page: "docs/troubleshoot/disk.md"},
	{page: "docs/troubleshoot/README.md"},
	{page: "docs/operate/admin.md", sections: []string{"From another machine", "Connect", "Give and revoke access", "Report a problem"}, scenes: []scene{{"Connect", "the relay serves the admin API on loopback", `
echo MBX_ADMIN_LISTEN=127.0.0.1:7375 >>"$DOCS_ROOT/etc/agentmbx/relay.env"
systemctl restart agentmbx-relay`}}},
}

func TestAdministrationCommands(t *testing.T) {
	t.Parallel()
	requireProgram(t, "bash", "curl", "awk", "sed", "sha256sum")
	newSession(t).follow(administration)
}
