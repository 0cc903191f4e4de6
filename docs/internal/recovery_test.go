package docs_test

import (
	"slices"
	"testing"

	"github.com/agentmbx/agentmbx/backup/offsite/s3test"
)

const (
	backupsPage  = "docs/operate/backups.md"
	offsitePage  = "docs/operate/offsite.md"
	restorePage  = "docs/operate/restore.md"
	relayKeyPage = "docs/operate/relay-key.md"
)

// recoveryHelpers defines what the scenes in this file share. set -e ignores a failure inside
// an && list, so a scene must check the result of such a block.
const recoveryHelpers = installService + `
store=$DOCS_ROOT/var/lib/agentmbx-relay env_file=$DOCS_ROOT/etc/agentmbx/relay.env usb=$DOCS_ROOT/mnt/usb
relay_key() { agentmbx relay status | awk '/^relay key/ { print $3 }'; }
newest_name() { agentmbx relay backups | grep -oE '[^ ]*relay-[0-9][^ ]*' | sed -n 1p; }
check_kind() { for __f; do [[ $__f == *$suffix ]]; done; }
configure() { :; }
create_store() { # unless relay init has allowed a first start; as "If the store's disk is missing" says
	[ ! -s "$env_file" ] || return 0
	printf '%s\n' MBX_RELAY_AUTHORITY=host-key MBX_RELAY_INIT=true >"$env_file"
	systemctl start agentmbx-relay
	systemctl stop agentmbx-relay
	: >"$env_file"
}
lose_store() { systemctl stop agentmbx-relay; rm -r "$store"; }
lose_key() { sed -i.lost '/MBX_RELAY_KEY=/d' "$env_file"; rm -f "$store/relay.key"; }
check_rekeyed() { __key=$(relay_key); [[ -n $__key && $__key != "$OLD_FINGERPRINT" ]]; }
install() { # the service's user does not exist here
	[ "${*:1:4}" != "-o agentmbx-relay -g agentmbx-relay" ] || shift 4
	command install "$@"
}
(umask 077; "$DOCS_BINARY" relay keygen --age >backup.key 2>recipient.txt)
recipient=$(awk '{ print $2 }' recipient.txt)
`

// A keySetup is one way to give a relay its keys. Its script sets suffix to the ending of a
// backup's name, and may redefine configure, which prepares an empty store folder.
type keySetup struct {
	name    string
	keyFile bool
	script  string
}

var keySetups = []keySetup{
	{"relay init", false, "suffix=.db.age" + initRelay},
	{"plain", true, "suffix=.db"},
	{"recipient only", true, `suffix=.db.age
[ "$(age-keygen -y backup.key)" = "$recipient" ] # as the page says
configure() {
	install -d -m 700 "$store"
	echo "backup: {age_recipient: $recipient}" >"$store/agentmbx.yaml"
}
agentmbx() { # as "Keep the identity off the relay" says
	case $2 in verify | drill | restore) set -- "$@" --identity backup.key ;; esac
	command agentmbx "$@"
}`},
}

// newKey returns the script that puts a new relay key in the old one's place, unless rekey does that.
func (k keySetup) newKey() string {
	if k.keyFile {
		return ""
	}
	return `echo "MBX_RELAY_KEY=$("$DOCS_BINARY" relay keygen)" >>"$env_file"`
}

// afterScene returns the procedure that runs script and then one section of a page.
func afterScene(page, section, what, script string) procedure {
	return procedure{page: page, sections: []string{section}, scenes: []scene{{section, what, script}}}
}

func (k keySetup) procedures() []procedure {
	const loseMachine = `
cp "$env_file" "$usb/"
lose_store
: >"$env_file"
COPY=$(ls "$usb"/relay-*"$suffix")
FILE=$COPY`
	newMachine := []procedure{afterScene(restorePage, "On a new machine", "only the copies are left", loseMachine)}
	if k.keyFile {
		newMachine = []procedure{
			afterScene(restorePage, "If you saved a key file", "only the copies are left", `cp "$store/relay.key" "$usb/"`+loseMachine),
			{page: restorePage, sections: []string{"On a new machine"}},
		}
	}
	return slices.Concat([]procedure{
		afterScene(backupsPage, "Take a backup", "the relay is running", recoveryHelpers+k.script+`
configure
create_store
systemctl start agentmbx-relay
OLD_FINGERPRINT=$(relay_key)`),
		afterScene(backupsPage, "Verify and drill", "the operator has copied a name from the list", `
FILE=$(newest_name)
check_kind "$FILE"`),
		{page: backupsPage, sections: []string{"Share a backup"}},
		afterScene(restorePage, "Restore a backup", "someone without the keys has read the shared backup", `
"$DOCS_BINARY" relay verify for-support.db`),
		afterScene(restorePage, "Restore a stopped relay", "the operator wants to undo the restore", `
FILE=$(awk '$1 == "to" && $4 == "agentmbx" { print $7 }' "$DOCS_ROOT/out/log")
[[ $FILE == "$store"/rollback/* && $(agentmbx relay log --op restore --json) == *"$FILE"* ]]`),
		{page: "docs/troubleshoot/disk.md", scenes: []scene{{"The database is damaged", "the header is overwritten", `
FILE=$(newest_name)
systemctl stop agentmbx-relay
printf 'not a SQLite header' 1<>"$store/relay.db"`}}},
	}, newMachine, []procedure{
		afterScene(restorePage, "After a volume snapshot or file copy", "the key and the kind of backup are unchanged", `
[ "$(relay_key)" = "$OLD_FINGERPRINT" ]
check_kind "$(agentmbx relay backup | awk '$1 == "backup" { print $2 }')"`),
		afterScene(relayKeyPage, "The relay key", "a host uses the relay, whose key is stolen or whose key file is lost", `
"$DOCS_BINARY" init --name laptop
"$DOCS_BINARY" relay set https://relay.example --invite "$(agentmbx relay admin invites create --link=false)"
rm -f "$store/relay.key"
`+k.newKey()),
		afterScene(relayKeyPage, "The relay key", "the host confirms the new key; then key and store are lost, and a copied file is restored", `
check_rekeyed
"$DOCS_BINARY" relay set https://relay.example --key "$(relay_key)"
lose_store
lose_key
configure
agentmbx relay restore "$COPY" --key-lost
OLD_FINGERPRINT=$(sed -n 's/.*"relay_fingerprint": *"\([^"]*\)".*/\1/p' "$COPY.json")
`+k.newKey()),
		{page: "docs/deploy/upgrade.md", scenes: []scene{
			{"Upgrade", "the relay is running", "check_rekeyed"},
			{"Return to an older schema", "a newer release has served the store", `
check_kind "$BEFORE"
systemctl stop agentmbx-relay
"$DOCS_SQL" "$store/relay.db" "UPDATE meta SET v = 99 WHERE k = 'schema_version'"`},
		}},
		afterScene("docs/deploy/agentmbx-0.5.md", "Import a TypeScript relay", "the machine has only the files of a TypeScript relay", `
systemctl is-active agentmbx-relay
lose_store
lose_key
configure
mkdir -p "$DOCS_ROOT/old/agentmbx-relay"
cp "$DOCS_TREE"/relay/store/sqlite/testdata/typescript-relay/relay.* "$DOCS_ROOT/old/agentmbx-relay/"
chmod 600 "$DOCS_ROOT"/old/agentmbx-relay/*
if [ -s "$env_file" ]; then # only relay init writes to it
	: >"$env_file"
	MBX_RELAY_KEY=$(cat "$DOCS_ROOT/old/agentmbx-relay/relay.key") agentmbx relay init --public-url https://relay.example
fi`),
		afterScene(backupsPage, "Take a backup", "the imported relay is running", "systemctl is-active agentmbx-relay"),
	})
}

//test:slow
func TestRecoveryCommands(t *testing.T) {
	t.Parallel()
	for _, k := range keySetups {
		t.Run(k.name, func(t *testing.T) {
			t.Parallel()
			requireProgram(t, "bash", "curl", "awk", "sed", "install", "age-keygen")
			newSession(t).follow(k.procedures())
		})
	}
}

// addBucket gives the relay the variables of a session from newSessionWithBucket.
const addBucket = `
while IFS== read -r name value; do
	case $name in
	AWS_ENDPOINT_URL | AWS_ACCESS_KEY_ID | AWS_SECRET_ACCESS_KEY) from=DOCS_$name && value=${!from} ;;
	esac
	[ -z "$name" ] || echo "$name=$value"
done <<<"$DOCS_VARIABLES" >>"$env_file"`

func newSessionWithBucket(t *testing.T) *session {
	s := newSession(t)
	s.env = append(s.env, "DOCS_AWS_ENDPOINT_URL="+s3test.Start(t).URL,
		"DOCS_AWS_ACCESS_KEY_ID="+s3test.AccessKeyID, "DOCS_AWS_SECRET_ACCESS_KEY="+s3test.SecretAccessKey)
	for _, b := range read(t, offsitePage).blocks {
		if b.lang == "text" {
			s.env = append(s.env, "DOCS_VARIABLES="+s.local(b.text))
		}
	}
	return s
}

// offsiteProcedures adds a bucket to the relay that the script start has started.
func offsiteProcedures(start string) []procedure {
	return []procedure{
		{page: offsitePage, scenes: []scene{
			{"Set up", "the operator has filled in the page's variables", recoveryHelpers + start + addBucket},
			{"Restore by hand", "the relay has lost its volume and restored itself", `
lose_store
systemctl enable --now agentmbx-relay
[[ $(agentmbx relay log --op restore --json) == *s3://* ]]`},
		}},
		{page: "docs/troubleshoot/bucket.md"},
		{page: "docs/troubleshoot/two-relays.md"},
		afterScene(relayKeyPage, "If both key and store are lost", "the volume and the relay key are lost", `
lose_store
lose_key
OLD_FINGERPRINT=$(agentmbx relay backups | grep -oE '[0-9a-f]{4}(-[0-9a-f]{4}){3}' | sed -n 1p)`),
		afterScene(relayKeyPage, replaceSection, "the operator will confirm", confirmChanges),
		{page: relayKeyPage, sections: []string{"Backups of the old keys"}},
		afterScene(backupsPage, "Rehearse a recovery", "a spare machine has only the variables", `
check_rekeyed
lose_store`),
	}
}

//test:slow
func TestOffsiteCommands(t *testing.T) {
	t.Parallel()
	for name, start := range map[string]string{
		"relay init": initRelay + `
systemctl start agentmbx-relay`,
		"key file": `
create_store
systemctl start agentmbx-relay
printf '%s\n' "MBX_RELAY_KEY=$(<"$store/relay.key")" "MBX_BACKUP_AGE_IDENTITY=$(<backup.key)" MBX_RELAY_AUTHORITY=approval >"$env_file"`,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			requireProgram(t, "bash", "curl", "awk", "sed")
			requireNamespaces(t)
			newSessionWithBucket(t).follow(offsiteProcedures(start))
		})
	}
}

// The procedures above select sections by name, so they would miss a new section.
func TestEveryRecoveryBlockRuns(t *testing.T) {
	t.Parallel()
	all := offsiteProcedures("")
	for _, k := range keySetups {
		all = append(all, k.procedures()...)
	}
	for _, name := range []string{backupsPage, restorePage, relayKeyPage, "docs/reference/recovery.md"} {
		for _, b := range read(t, name).blocks {
			runs := func(p procedure) bool { return p.page == name && slices.Contains(p.sections, b.section) }
			if (b.lang == "sh" || b.lang == "console") && !slices.ContainsFunc(all, runs) {
				t.Errorf("%s:%d: no procedure runs the section %q", name, b.line, b.section)
			}
		}
	}
}
