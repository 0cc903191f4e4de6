package docs_test

import (
	"database/sql"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"filippo.io/age"
	_ "modernc.org/sqlite"

	"github.com/agentmbx/agentmbx/backup/offsite/s3test"
	"github.com/agentmbx/agentmbx/relay/testkit"
)

// TestMain doubles as an SQL tool for scenes, which run the test binary as
// `$DOCS_SQL FILE STATEMENT`.
func TestMain(m *testing.M) {
	if os.Getenv("DOCS_SQL") != os.Args[0] || len(os.Args) != 3 {
		code := m.Run()
		testkit.RemoveProgram()
		os.Exit(code)
	}
	db, err := sql.Open("sqlite", "file:"+os.Args[1]+"?mode=rw")
	if err == nil {
		_, err = db.Exec(os.Args[2])
	}
	if err == nil {
		err = db.Close()
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

// A procedure is a page, or some sections of it, whose commands a test runs.
type procedure struct {
	page     string
	sections []string // nil for the whole page
	scenes   []scene  // in the order of the page's sections
}

// definitions is the section that defines the shell variables that other pages use.
// The function stands in for finding the installed service, which requires root and the real
// /etc. The goreleaser suite tests that.
var definitions = procedure{page: "docs/admin.md", sections: []string{"On the relay's machine"}, scenes: []scene{{"On the relay's machine", "the service is installed", `
agentmbx() (
	set -a
	. "$DOCS_ROOT/etc/agentmbx/relay.env"
	MBX_RELAY_DIR=$DATA exec agentmbx "$@"
)`}}}

// recovery lists the procedures that run with both plain and encrypted backups. Their
// scenes may call configure, which turns encryption on in the encrypted run, and
// check_kind, which fails unless the given files are of that run's kind.
var recovery = []procedure{
	definitions,
	{page: "docs/backups.md", sections: []string{"Take a backup", "Encrypt backups", "Verify and drill"}, scenes: []scene{{"Take a backup", "the relay is running", `
IDENTITY=$DOCS_IDENTITY
configure() {
	[ -n "$IDENTITY" ] || return 0
	install -d -m 700 "$DATA"
	echo "backup: {age_recipient: $DOCS_RECIPIENT}" >"$DATA/agentmbx.yaml"
}
check_kind() { for __f; do [[ $__f == *.db${IDENTITY:+.age} ]]; done; }
configure
systemctl start agentmbx-relay`}}},
	{page: "docs/restore.md", scenes: []scene{
		{"On a new machine", "only the copies on the stick are left", loseStore},
		{"After a volume snapshot or file copy", "backups are still of the same kind", `
check_kind "$FILE" "$COPY" "$(agentmbx relay backup | awk '$1 == "backup" { print $2 }')"`},
	}},
	{page: "docs/relay-key.md", sections: []string{"Rekey the store"}, scenes: []scene{{"Rekey the store", "a host uses the relay, which loses its key", `
relay_key() { agentmbx relay status | awk '/^relay key/ { print $3 }'; }
"$DOCS_BINARY" init --name laptop
"$DOCS_BINARY" relay set https://relay.example
OLD_KEY=$(relay_key)
rm "$DATA/relay.key"`}}},
	{page: "docs/relay-key.md", sections: []string{"Rekey the store"}, scenes: []scene{{"Rekey the store", "the host confirms the new key; then key and store are lost, and a copied file is restored", `
[ "$(relay_key)" != "$OLD_KEY" ]
"$DOCS_BINARY" relay set https://relay.example --key "$(relay_key)"` + loseStore + `
configure
agentmbx relay restore "$COPY" --identity "$IDENTITY" --key-lost`}}},
	{page: "docs/upgrade.md", scenes: []scene{
		{"Roll back", "a newer release has served the store", `
check_kind "$BEFORE"
systemctl stop agentmbx-relay
"$DOCS_SQL" "$DATA/relay.db" "UPDATE meta SET v = 99 WHERE k = 'schema_version'"`},
		{"Import a TypeScript relay", "the machine has only the files of a TypeScript relay", loseStore + `
configure
mkdir -p "$DOCS_ROOT/old/agentmbx-relay"
cp "$DOCS_TREE"/relay/store/sqlite/testdata/typescript-relay/relay.* "$DOCS_ROOT/old/agentmbx-relay/"
chmod 600 "$DOCS_ROOT"/old/agentmbx-relay/*`},
	}},
	{page: "docs/railway.md", sections: []string{"Download a backup", "Restore a backup"}, scenes: []scene{{"Download a backup", "the service is deployed", `
unset -f agentmbx
"$DOCS_BINARY" relay keygen >"$DOCS_STATE/service.key"
"$DOCS_BINARY" railway vars --key "$DOCS_STATE/service.key" --shell | sh
if [ -n "$IDENTITY" ]; then
	railway variable set "MBX_BACKUP_AGE_RECIPIENT=$DOCS_RECIPIENT" --skip-deploys
	railway variable set MBX_BACKUP_AGE_IDENTITY --stdin --skip-deploys <"$IDENTITY"
fi
railway ssh keys add
railway up --detach`}}},
	{page: "docs/railway.md", sections: []string{"Restore a backup"}, scenes: []scene{{"Restore a backup", "the operator wants to undo the restore", `
check_kind "$REMOTE"
REMOTE=$(railway ssh -- agentmbx relay log --op restore --json | sed -n 's/.*"rollback": "\(.*\)".*/\1/p' | sed -n 1p)`}}},
}

const loseStore = `
systemctl stop agentmbx-relay
rm -r "$DATA"`

var administration = []procedure{
	definitions,
	{page: "docs/queues.md", scenes: []scene{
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
	{page: "docs/watching.md"},
	{page: "docs/access.md", scenes: []scene{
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
	{page: "docs/accounts.md", sections: []string{"Block or purge an account"}, scenes: []scene{{"Block or purge an account", "one host belongs to an account", `
systemctl stop agentmbx-relay
"$DOCS_SQL" "$DATA/relay.db" "INSERT INTO enrolments (host_pubkey, host_name, owner_fp, account, authorized_by, enrolled_at, host_fp)
	VALUES (randomblob(32), 'runner', '', 'acme', 'jwks', 1, '');
	UPDATE totals SET value = value + 1 WHERE name = 'enrolments'"
systemctl start agentmbx-relay`}}},
	{page: "docs/alerts.md", sections: []string{"Resolve a delivery"}, scenes: []scene{{"Resolve a delivery", "the relay was killed while it sent an alert", `
ID=01JH0K3V5M8Q2R7T9W4X6Y1Z0A
systemctl stop agentmbx-relay
"$DOCS_SQL" "$DATA/relay.db" "INSERT INTO deliveries (id, channel, recipient, kind, subject, alerts, state, created_at, started_at, attempts, parts, confirmed, error, mark, asked, text)
	VALUES ('$ID', 'ops', '#ops', 'crashed', '', 1, 'sending', 1800000000000, 1800000000000, 1, 1, 0, '', '', 0, 'the relay was killed');
	UPDATE totals SET value = value + 1 WHERE name = 'sending deliveries'"
systemctl start agentmbx-relay`}}},
	{page: "docs/storage.md"},
	{page: "docs/runbook.md"},
	{page: "docs/admin.md", sections: []string{"From another machine", "Connect", "Give and revoke access", "Report a problem"}, scenes: []scene{{"Connect", "the relay serves the admin API on loopback", `
echo MBX_ADMIN_LISTEN=127.0.0.1:7375 >>"$DOCS_ROOT/etc/agentmbx/relay.env"
systemctl restart agentmbx-relay`}}},
}

var offsite = []procedure{
	definitions,
	{page: "docs/offsite.md", scenes: []scene{
		{"Test it", "the operator has filled in the page's variables", `
env_file=$DOCS_ROOT/etc/agentmbx/relay.env
while IFS== read -r name value; do
	case $name in
	MBX_RELAY_KEY) value=$(cat relay.key) ;;
	MBX_BACKUP_AGE_IDENTITY) value=$(grep '^AGE-' backup.key) ;;
	AWS_ENDPOINT_URL | AWS_ACCESS_KEY_ID | AWS_SECRET_ACCESS_KEY) from=DOCS_$name && value=${!from} ;;
	esac
	[ -z "$name" ] || echo "$name=$value"
done <<<"$DOCS_VARIABLES" >"$env_file"
systemctl start agentmbx-relay`},
		{"Restore by hand", "the relay has lost its volume and restored itself", loseStore + `
systemctl start agentmbx-relay
[[ $(agentmbx relay log --op restore --json) == *s3://* ]]
systemctl stop agentmbx-relay`},
	}},
	{page: "docs/relay-key.md", sections: []string{"If both key and store are lost"}, scenes: []scene{{"If both key and store are lost", "the volume and the relay key are lost", `
rm -r "$DATA"
others=$(grep -v '^MBX_RELAY_KEY=' "$env_file")
printf '%s\n' "$others" "MBX_RELAY_KEY=$("$DOCS_BINARY" relay keygen)" >"$env_file"
OLD_KEY=$(agentmbx relay backups | grep -oE '[0-9a-f]{4}(-[0-9a-f]{4}){3}' | sed -n 1p)`}}},
	{page: "docs/relay-key.md", sections: []string{"Rekey the store"}},
	{page: "docs/backups.md", sections: []string{"Rehearse a recovery"}, scenes: []scene{{"Rehearse a recovery", "a spare machine has only the variables", `
agentmbx relay backup` + loseStore}}},
}

func (s *session) follow(procedures []procedure) {
	s.t.Helper()
	for _, proc := range procedures {
		p := read(s.t, proc.page)
		for _, section := range proc.sections {
			if !slices.ContainsFunc(p.blocks, func(b block) bool { return b.section == section }) {
				s.t.Fatalf("%s has no block under %q", p.name, section)
			}
		}
		if proc.sections != nil {
			p.blocks = slices.DeleteFunc(p.blocks, func(b block) bool { return !slices.Contains(proc.sections, b.section) })
		}
		s.add(p, proc.scenes...)
	}
	s.run()
}

func TestRecoveryCommands(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"plain", "encrypted"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			requireProgram(t, "bash", "curl", "awk", "sed", "install")
			s := newSession(t)
			var file, recipient string
			if kind == "encrypted" {
				requireProgram(t, "age")
				id, err := age.GenerateX25519Identity()
				if err != nil {
					t.Fatal(err)
				}
				file, recipient = filepath.Join(s.dir, "etc/agentmbx/backup.key"), id.Recipient().String()
				if err := os.WriteFile(file, []byte(id.String()+"\n"), 0o600); err != nil {
					t.Fatal(err)
				}
			}
			s.env = append(s.env, "DOCS_IDENTITY="+file, "DOCS_RECIPIENT="+recipient)
			s.follow(recovery)
		})
	}
}

func TestAdministrationCommands(t *testing.T) {
	t.Parallel()
	requireProgram(t, "bash", "curl", "awk", "sed", "sha256sum")
	newSession(t).follow(administration)
}

func TestOffsiteCommands(t *testing.T) {
	t.Parallel()
	requireProgram(t, "bash", "curl", "sed")
	s := newSession(t)
	s.env = append(s.env, "DOCS_AWS_ENDPOINT_URL="+s3test.Start(t).URL,
		"DOCS_AWS_ACCESS_KEY_ID="+s3test.AccessKeyID, "DOCS_AWS_SECRET_ACCESS_KEY="+s3test.SecretAccessKey)
	for _, b := range read(t, "docs/offsite.md").blocks {
		if b.lang == "text" {
			s.env = append(s.env, "DOCS_VARIABLES="+s.local(b.text))
		}
	}
	s.follow(offsite)
}
