package docs_test

import (
	"os"
	"path/filepath"
	"testing"

	"filippo.io/age"

	"github.com/agentmbx/agentmbx/backup/offsite/s3test"
)

// recovery lists the procedures that run with both plain and encrypted backups. Their
// scenes may call configure, which turns encryption on in the encrypted run, and
// check_kind, which fails unless the given files are of that run's kind.
var recovery = []procedure{
	{page: "docs/operate/backups.md", sections: []string{"Take a backup", "Encrypt backups", "Verify and drill"}, scenes: []scene{{"Take a backup", "the relay is running", `
IDENTITY=$DOCS_IDENTITY
configure() {
	[ -n "$IDENTITY" ] || return 0
	install -d -m 700 "$DATA"
	echo "backup: {age_recipient: $DOCS_RECIPIENT}" >"$DATA/agentmbx.yaml"
}
check_kind() { for __f; do [[ $__f == *.db${IDENTITY:+.age} ]]; done; }
configure
systemctl start agentmbx-relay`}}},
	{page: "docs/operate/restore.md", scenes: []scene{
		{"On a new machine", "only the copies on the stick are left", loseStore},
		{"After a volume snapshot or file copy", "backups are still of the same kind", `
check_kind "$FILE" "$COPY" "$(agentmbx relay backup | awk '$1 == "backup" { print $2 }')"`},
	}},
	{page: "docs/operate/relay-key.md", sections: []string{"Rekey the store"}, scenes: []scene{{"Rekey the store", "a host uses the relay, which loses its key", `
relay_key() { agentmbx relay status | awk '/^relay key/ { print $3 }'; }
"$DOCS_BINARY" init --name laptop
"$DOCS_BINARY" relay set https://relay.example
OLD_KEY=$(relay_key)
rm "$DATA/relay.key"`}}},
	{page: "docs/operate/relay-key.md", sections: []string{"Rekey the store"}, scenes: []scene{{"Rekey the store", "the host confirms the new key; then key and store are lost, and a copied file is restored", `
[ "$(relay_key)" != "$OLD_KEY" ]
"$DOCS_BINARY" relay set https://relay.example --key "$(relay_key)"` + loseStore + `
configure
agentmbx relay restore "$COPY" --identity "$IDENTITY" --key-lost`}}},
	{page: "docs/deploy/upgrade.md", scenes: []scene{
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
	{page: "docs/deploy/railway.md", sections: []string{"Download a backup", "Restore a backup"}, scenes: []scene{{"Download a backup", "the service is deployed", `
unset -f agentmbx
"$DOCS_BINARY" relay keygen >"$DOCS_STATE/service.key"
"$DOCS_BINARY" railway vars --key "$DOCS_STATE/service.key" --shell | sh
if [ -n "$IDENTITY" ]; then
	railway variable set "MBX_BACKUP_AGE_RECIPIENT=$DOCS_RECIPIENT" --skip-deploys
	railway variable set MBX_BACKUP_AGE_IDENTITY --stdin --skip-deploys <"$IDENTITY"
fi
railway ssh keys add
railway up --detach`}}},
	{page: "docs/deploy/railway.md", sections: []string{"Restore a backup"}, scenes: []scene{{"Restore a backup", "the operator wants to undo the restore", `
check_kind "$REMOTE"
REMOTE=$(railway ssh -- agentmbx relay log --op restore --json | sed -n 's/.*"rollback": "\(.*\)".*/\1/p' | sed -n 1p)`}}},
}

const loseStore = `
systemctl stop agentmbx-relay
rm -r "$DATA"`

var offsite = []procedure{
	{page: "docs/operate/offsite.md", scenes: []scene{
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
	{page: "docs/operate/relay-key.md", sections: []string{"If both key and store are lost"}, scenes: []scene{{"If both key and store are lost", "the volume and the relay key are lost", `
rm -r "$DATA"
others=$(grep -v '^MBX_RELAY_KEY=' "$env_file")
printf '%s\n' "$others" "MBX_RELAY_KEY=$("$DOCS_BINARY" relay keygen)" >"$env_file"
OLD_KEY=$(agentmbx relay backups | grep -oE '[0-9a-f]{4}(-[0-9a-f]{4}){3}' | sed -n 1p)`}}},
	{page: "docs/operate/relay-key.md", sections: []string{"Rekey the store"}},
	{page: "docs/operate/backups.md", sections: []string{"Rehearse a recovery"}, scenes: []scene{{"Rehearse a recovery", "a spare machine has only the variables", `
agentmbx relay backup` + loseStore}}},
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

func TestOffsiteCommands(t *testing.T) {
	t.Parallel()
	requireProgram(t, "bash", "curl", "sed")
	s := newSession(t)
	s.env = append(s.env, "DOCS_AWS_ENDPOINT_URL="+s3test.Start(t).URL,
		"DOCS_AWS_ACCESS_KEY_ID="+s3test.AccessKeyID, "DOCS_AWS_SECRET_ACCESS_KEY="+s3test.SecretAccessKey)
	for _, b := range read(t, "docs/operate/offsite.md").blocks {
		if b.lang == "text" {
			s.env = append(s.env, "DOCS_VARIABLES="+s.local(b.text))
		}
	}
	s.follow(offsite)
}
