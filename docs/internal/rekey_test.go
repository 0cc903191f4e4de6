package docs_test

import (
	"os"
	"os/exec"
	"strings"
	"testing"
)

const (
	replaceSection = "Replace one key or both"
	stolenPage     = "docs/operate/stolen-laptop.md"
)

// requireNamespaces is like requireProgram for the namespaces in which a replacement of keys runs.
func requireNamespaces(t *testing.T) {
	t.Helper()
	requireProgram(t, "bash", "curl", "awk", "sed", "unshare", "age-keygen")
	out, err := exec.Command("unshare", "--map-root-user", "--mount", "true").CombinedOutput()
	if err == nil {
		return
	}
	if os.Getenv("MBX_TEST_NETNS") == "required" {
		t.Fatalf("namespaces are required: %v: %s", err, out)
	}
	t.Skipf("a replacement of keys needs namespaces: %v: %s", err, out)
}

// confirmChanges adds --yes to the commands that ask for confirmation.
const confirmChanges = `
agentmbx() {
	case " $* " in *" --dry-run "*) ;; *" rekey "* | *" prune "* | *" revoke "*) set -- "$@" --yes ;; esac
	command agentmbx "$@"
}`

// fleet starts a relay with a bucket. It has a revoked host, and mail for a host that is offline.
// check_recovery loses the volume, and checks that a new one has both, with the same keys.
const fleet = recoveryHelpers + initRelay + addBucket + `
systemctl start agentmbx-relay
host() { "$DOCS_BINARY" "${@:2}" --home "$HOME/$1"; }
for name in laptop studio tablet; do
	host $name init --name $name
	agentmbx relay admin invites create --link=false | host $name relay set https://relay.example --invite -
	host $name daemon --once --no-lan
done
host studio mailbox add reviewer
"$DOCS_BINARY" daemon --no-lan --home "$HOME/laptop" >"$DOCS_STATE/laptop.log" 2>&1 &
daemon=$!
until link=$(host laptop pair --json 2>/dev/null); do sleep 0.1; done
sed -n 's/.*"link": *"\([^"]*\)".*/\1/p' <<<"$link" | host studio join
host studio daemon --once --no-lan
kill "$daemon" && wait "$daemon" || true
agentmbx relay backup
agentmbx relay admin hosts revoke tablet --reason lost --yes
host laptop send reviewer@studio --subject "Waits for the studio" --body text
host laptop daemon --once --no-lan
await_bucket() { until [[ $(agentmbx relay status) == *"revocations up to date"*"waiting mail up to date"* ]]; do sleep 0.1; done; }
systemctl restart agentmbx-relay # uploads the mail at once
await_bucket
value_of() { (set -a; . "$env_file"; printf '%s\n' "${!1:-}"); }
list_mail() { agentmbx relay admin items list --target studio --json-lines | grep -o '"id":"[^"]*"' | sort; }
mail=$(list_mail)
check_contents() {
	[ "$(list_mail)" = "$mail" ]
	[[ $(agentmbx relay admin hosts --state revoked) == *tablet* ]]
}
kill_and_lose_store() { kill -KILL "$(<"$DOCS_STATE/unit.pid")" || true; lose_store; }
check_recovery() {
	__key=$(relay_key)
	kill_and_lose_store
	systemctl start agentmbx-relay
	[ "$(relay_key)" = "$__key" ]
	check_contents
}
remember_keys() {
	OLD_FINGERPRINT=$(relay_key) old_key=$(value_of MBX_RELAY_KEY) old_identities=$(value_of MBX_BACKUP_AGE_IDENTITY)
	old_backup=$(agentmbx relay backup | awk '$1 == "backup" { print $2 }')
}
check_replaced() {
	check_rekeyed
	grep -qxF "# MBX_RELAY_KEY=$old_key" "$env_file"
	[[ -z $(value_of MBX_RELAY_REKEY_FROM) && $(ls -A "$DOCS_ROOT/etc/agentmbx") == relay.env ]]
	[ "$(value_of MBX_BACKUP_AGE_IDENTITY | sed 1d)" = "$old_identities" ] # exactly one is new
	[ "$(value_of MBX_BACKUP_AGE_IDENTITY | sed 1q | age-keygen -y)" = "$(value_of MBX_BACKUP_AGE_RECIPIENT)" ]
	__new=$(awk '$1 == "backup" { name = $2 } END { print name }' "$1")
	if age -d -i <(echo "$old_identities") -o /dev/null "$__new" 2>/dev/null; then exit 1; fi
	age -d -i <(value_of MBX_BACKUP_AGE_IDENTITY | sed 1q) -o /dev/null "$__new"
	grep -qF "agentmbx relay set https://relay.example --key $(relay_key)" "$1"
	for __secret in AGE-SECRET-KEY "$old_key" "$(value_of MBX_RELAY_KEY)"; do [[ $(<"$1") != *"$__secret"* ]]; done
}
`

// checkDelivery has the hosts confirm the key. The mail must arrive, and the revoked host stay out.
const checkDelivery = `
for name in studio tablet; do host $name relay set https://relay.example --key "$(relay_key)" || [ $name = tablet ]; done
host studio daemon --once --no-lan
[[ $(host studio inbox reviewer) == *"Waits for the studio"* ]]
[[ $(host tablet daemon --once --no-lan 2>&1) == *REVOKED* ]]`

// interruptions defines interrupt, which kills the page's command when it begins the step that starts
// with $1, or while the relay is stopped.
const interruptions = `
printf '%s\n' '#!/bin/sh' 'kill -KILL $(cat "$DOCS_STATE/rekey.pid")' 'exit 1' >"$DOCS_STATE/kill-rekey"
chmod +x "$DOCS_STATE/kill-rekey"
mkfifo "$DOCS_STATE/progress"
interrupt() {
	[ "$1" != stopped ] || local -x DOCS_WHILE_STOPPED=$DOCS_STATE/kill-rekey
	eval "exec $DOCS_REKEY --yes" 2>"$DOCS_STATE/progress" &
	echo $! >"$DOCS_STATE/rekey.pid"
	while read -r __line; do
		echo "$__line"
		[[ $__line != "$1"* ]] || kill -KILL $!
	done <"$DOCS_STATE/progress"
	__code=0 && wait $! || __code=$?
	[ $__code = 137 ]
}
`

func (s *session) addRekeyCommand() {
	for _, b := range read(s.t, relayKeyPage).blocks {
		if b.section == replaceSection {
			s.env = append(s.env, "DOCS_REKEY="+strings.TrimSpace(b.text))
		}
	}
}

//test:slow
func TestInterruptedRekey(t *testing.T) {
	t.Parallel()
	for _, step := range []string{"saving", "setting", "restarting", "stopped", "taking", "drilling", "listing"} {
		for name, meanwhile := range map[string]string{
			"again": "",
			"volume lost": `
systemctl start agentmbx-relay # ends a restart that was under way
kill_and_lose_store
systemctl start agentmbx-relay
check_contents
await_bucket`,
		} {
			t.Run(step+"/"+name, func(t *testing.T) {
				t.Parallel()
				requireNamespaces(t)
				s := newSessionWithBucket(t)
				s.addRekeyCommand()
				s.afterwards = s.rewrite.Replace(`
check_replaced "$DOCS_ROOT/out/log"
[ -z "$saved_key" ] || [ "$(value_of MBX_RELAY_KEY)" = "$saved_key" ]
agentmbx relay verify "$(agentmbx relay backups --json | grep -oE "s3://[^\"]*/$OLD_FINGERPRINT/${old_backup##*/}" | sed 1q)"
check_recovery` + checkDelivery)
				s.follow([]procedure{afterScene(relayKeyPage, replaceSection, "a first run was killed", fleet+interruptions+`
remember_keys
interrupt `+step+`
saved_key=$(cat "$DOCS_ROOT/etc/agentmbx/new-keys/relay.key" || true)`+meanwhile+confirmChanges)})
			})
		}
	}
}

// The relay has only a recipient, so it cannot read the old key's revocation record.
//
//test:slow
func TestRekeyWithoutIdentity(t *testing.T) {
	t.Parallel()
	requireNamespaces(t)
	s := newSessionWithBucket(t)
	s.afterwards = `
check_rekeyed
[ -z "$(value_of MBX_BACKUP_AGE_IDENTITY)" ]
new=$DOCS_ROOT/etc/agentmbx/new-keys
[[ $(age-keygen -y "$new/backup.key") == "$(value_of MBX_BACKUP_AGE_RECIPIENT)" ]]
if grep AGE-SECRET-KEY "$env_file"; then exit 1; fi
grep -q '^drill  *passed on the off-site copy$' "$DOCS_ROOT/out/log"
code=0 && agentmbx relay rekey --backup-key || code=$?
[ $code = 3 ] # the folder still has the only copy of the identity
cp "$new/backup.key" backup.key
rm -r "$new"
agentmbx relay backups prune --old-keys
kill_and_lose_store
agentmbx relay restore "$(value_of MBX_BACKUP_URL)" --identity backup.key
systemctl start agentmbx-relay
check_contents

# Without the new identity at hand, the drill checks only a hash, which is not enough to delete backups.
agentmbx relay rekey --relay-key >report.txt
[[ $(<report.txt) == *"cannot be listed yet"*"--identity"* && ! -e $new ]]`
	s.follow([]procedure{afterScene(relayKeyPage, replaceSection, "the identity is kept off the relay", fleet+`
recipient=$(value_of MBX_BACKUP_AGE_IDENTITY | age-keygen -y)
sed -i -e /MBX_BACKUP_AGE_IDENTITY/d -e /MBX_RELAY_RESTORE_IF_EMPTY/d "$env_file"
echo "MBX_BACKUP_AGE_RECIPIENT=$recipient" >>"$env_file"
systemctl restart agentmbx-relay
await_bucket
OLD_FINGERPRINT=$(relay_key)`+confirmChanges)})
}

//test:slow
func TestRekeyOfOneKey(t *testing.T) {
	t.Parallel()
	requireNamespaces(t)
	s := newSessionWithBucket(t)
	s.afterwards = s.rewrite.Replace(fleet + confirmChanges + `
remember_keys
agentmbx relay rekey --backup-key >report.txt
[[ $(relay_key) == "$OLD_FINGERPRINT" && $(value_of MBX_BACKUP_AGE_IDENTITY | sed 1d) == "$old_identities" ]]
if grep -e "relay set" -e "pairing links" report.txt; then exit 1; fi
grep -qF "${old_backup##*/}" report.txt
identities=$(value_of MBX_BACKUP_AGE_IDENTITY)
agentmbx relay rekey --relay-key >report.txt
grep -q "pairing links" report.txt
check_rekeyed
[ "$(value_of MBX_BACKUP_AGE_IDENTITY)" = "$identities" ]

# The old backup is the relay's own for a shell without the bucket's credentials, and without the store.
old_url=$(value_of MBX_BACKUP_URL)/$OLD_FINGERPRINT/${old_backup##*/}
cp "$old_backup" "$old_backup.json" "$usb/"
"$DOCS_BINARY" relay verify "$old_url" --store-dir "$store"
kill_and_lose_store
for check in verify drill; do
	agentmbx relay $check "$old_url"
	agentmbx relay $check "$usb/${old_backup##*/}"
done
systemctl start agentmbx-relay
check_contents` + checkDelivery)
	s.run()
}

// The old key's folder in the bucket lacks the later revocations.
//
//test:slow
func TestRecoveryRefusesReplacedKey(t *testing.T) {
	t.Parallel()
	for _, flags := range []string{"--relay-key", "--relay-key --backup-key"} {
		t.Run(flags, func(t *testing.T) {
			t.Parallel()
			requireNamespaces(t)
			s := newSessionWithBucket(t)
			s.afterwards = s.rewrite.Replace(fleet + confirmChanges + `
cp "$env_file" old.env
agentmbx relay rekey ` + flags + `
new=$(relay_key)
cp "$env_file" new.env
lose_store
cp old.env "$env_file"
if systemctl start agentmbx-relay; then exit 1; fi
grep -q "was replaced by $new" "$DOCS_STATE/unit.log"
code=0 && agentmbx relay restore "$(value_of MBX_BACKUP_URL)" || code=$?
[ $code = 3 ]

# A forced recovery is degraded. What it writes under the old key does not stop one with the new key.
agentmbx relay restore "$(value_of MBX_BACKUP_URL)" --force
systemctl start agentmbx-relay
[[ $(agentmbx relay status) == *recovery-degraded* ]]
agentmbx relay admin hosts revoke laptop --reason test
if [ "` + flags + `" = --relay-key ]; then # it can read the successor's record, so its next start would fail
	[[ $(agentmbx relay rekey --relay-key 2>&1) == *"nothing was changed"*"already replaced by $new"* ]]
fi
lose_store
cp new.env "$env_file"
systemctl start agentmbx-relay
[ "$(relay_key)" = "$new" ]
check_contents`)
			s.run()
		})
	}
}

//test:slow
func TestRekeyWithFailingStorage(t *testing.T) {
	t.Parallel()
	requireNamespaces(t)
	s := newSessionWithBucket(t)
	s.afterwards = s.rewrite.Replace(fleet + confirmChanges + `
remember_keys
cp "$env_file" good.env
echo AWS_ACCESS_KEY_ID=wrong >>"$env_file"
code=0 && agentmbx relay rekey --relay-key --backup-key 2>error.txt || code=$?
[[ $code == 5 && $(<error.txt) == *"nothing was changed"*policy* && $(relay_key) == "$OLD_FINGERPRINT" ]]
cp good.env "$env_file"

# The keys are in use although no backup can be taken, so the operator must learn what to save and send.
mkdir bin
printf '%s\n' '#!/bin/sh -e' '"$DOCS_STUBS/systemctl" "$@"' "mv '$store/backups' ." "touch '$store/backups'" >bin/systemctl
chmod +x bin/systemctl
if PATH=$PWD/bin:$PATH agentmbx relay rekey --relay-key --backup-key >report.txt; then exit 1; fi
[[ $(<report.txt) == */etc/agentmbx/relay.env*"--key $(relay_key)"* ]]
rm "$store/backups"
mv backups "$store/"
agentmbx relay rekey --relay-key --backup-key >report.txt
check_replaced report.txt`)
	s.run()
}

//test:slow
func TestRefusedRekeyChangesNothing(t *testing.T) {
	t.Parallel()
	requireNamespaces(t)
	s := newSession(t)
	s.afterwards = s.rewrite.Replace(recoveryHelpers + initRelay + `
systemctl start agentmbx-relay
cp "$env_file" original.env
(umask 077; sed -n 's/^MBX_RELAY_KEY=//p' "$env_file" >relay.key; sed -n 's/^MBX_BACKUP_AGE_IDENTITY=//p' "$env_file" >own.key)
pid=$(<"$DOCS_STATE/unit.pid")
expect() { # an exit code, a part of the output, and flags
	cp "$env_file" before.env
	code=0 && agentmbx relay rekey "${@:3}" >output.txt 2>&1 || code=$?
	cat output.txt
	[ $code = "$1" ]
	grep -qF -- "$2" output.txt
	cmp "$env_file" before.env
	[[ $(ls -A "$DOCS_ROOT/etc/agentmbx") == relay.env && $(<"$DOCS_STATE/unit.pid") == "$pid" ]]
	cp original.env "$env_file"
}
by_hand=relay-key.md#replace-a-key-by-hand
expect 0 "step 3       restart the relay once" --relay-key --backup-key --dry-run
expect 2 "add --yes" --relay-key
expect 2 "requires --relay-key, --backup-key or both" --railway
expect 2 "use --yes" --relay-key --confirm "$(relay_key)"
expect 2 "requires --backup-key" --relay-key --identity own.key
expect 3 $by_hand --relay-key --yes --store-dir "$PWD/other"
sed -i "s#^MBX_RELAY_KEY=.*#MBX_RELAY_KEY_FILE=$PWD/relay.key#" "$env_file"
expect 3 $by_hand --relay-key --yes
sed -i "s#^MBX_BACKUP_AGE_IDENTITY=.*#MBX_BACKUP_AGE_IDENTITY_FILE=$PWD/own.key#" "$env_file"
expect 3 $by_hand --relay-key --backup-key --yes
sed -i /^MBX_RELAY_KEY=/d "$env_file" # as if a drop-in gave it to the running relay
expect 3 "the running relay's key differs" --relay-key --yes
sed -i /^MBX_BACKUP_AGE_IDENTITY=/d "$env_file"
expect 3 "the running relay's backup key differs" --backup-key --yes
echo MBX_RELAY_DATABASE_URL=postgres://127.0.0.1:1/relay >>"$env_file"
expect 3 replicas.md#restore-or-rekey --backup-key --yes
echo 'MBX_LOG_LEVEL="debug' >>"$env_file"
expect 2 "a quote is not closed" --relay-key --yes
echo "backup: {age_recipient: $(age-keygen -y own.key)}" >"$store/agentmbx.yaml"
expect 3 "agentmbx.yaml:1" --backup-key --yes`)
	s.run()
}

// An operator's shell continues after a failed command. It must not start the relay with the stolen key.
//
//test:slow
func TestFailedRekeyLeavesRelayStopped(t *testing.T) {
	t.Parallel()
	newKey := keySetup{}.newKey()
	for name, c := range map[string]struct{ mistake, repair string }{
		"no new key":        {"", newKey},
		"wrong fingerprint": {newKey + "\nOLD_FINGERPRINT=0000-0000-0000-0000", "OLD_FINGERPRINT=$stolen"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			requireProgram(t, "bash", "curl", "awk", "sed")
			s := newSession(t)
			s.afterwards = "check_rekeyed"
			s.follow([]procedure{
				afterScene(relayKeyPage, "The relay key", "a command will fail", recoveryHelpers+initRelay+`
systemctl start agentmbx-relay
stolen=$(relay_key)
OLD_FINGERPRINT=$stolen
systemctl() { last_action=$1; command systemctl "$@"; }
set +e
`+c.mistake),
				afterScene(relayKeyPage, "The relay key", "the relay is stopped, and the operator tries again", `
set -e
[ "$last_action" = stop ]
`+c.repair),
			})
		})
	}
}

//test:slow
func TestStolenLaptopChecklist(t *testing.T) {
	t.Parallel()
	requireNamespaces(t)
	commands := 0
	for _, b := range read(t, stolenPage).blocks {
		commands += strings.Count(b.text, "agentmbx ")
	}
	const inSentences = 2 // a restart, and relay set on each host
	if commands+inSentences > 8 {
		t.Errorf("got %d commands in the checklist; want at most 8", commands+inSentences)
	}
	s := newSessionWithBucket(t)
	s.afterwards = s.rewrite.Replace(`
check_replaced "$DOCS_ROOT/out/log"
[[ ! -e $old_backup && $(agentmbx relay backups --json) != *"$OLD_FINGERPRINT"* ]]
if agentmbx relay status --url https://relay.example:7375 --token-file owner.token; then exit 1; fi
kill_and_lose_store
systemctl start agentmbx-relay
[[ $(agentmbx relay admin hosts --state revoked) == *laptop* ]]
[[ $(agentmbx relay admin hosts --state revoked) == *tablet* ]]`)
	s.follow([]procedure{{page: stolenPage, scenes: []scene{{"An admin laptop was stolen", "the laptop had a token, a host and the keys", fleet + `
echo MBX_ADMIN_LISTEN=127.0.0.1:7375 >>"$env_file"
agentmbx relay admin tokens create owner --out owner.token
remember_keys` + confirmChanges}}}})
}
