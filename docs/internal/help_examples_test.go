package docs_test

import "testing"

func TestKeygenExamplesKeepExistingKeys(t *testing.T) {
	t.Parallel()
	requireProgram(t, "bash", "grep")
	s := newSession(t)
	s.script.WriteString(`
examples() { { agentmbx "$@" 2>&1 || true; } | grep -o '(umask.*keygen.*)'; }
{
	examples relay keygen --help
	examples railway vars --help
	examples railway vars --shell
	(umask 077; agentmbx relay keygen >other.key)
	examples railway vars --key other.key --bucket backups --shell
} >examples.sh
sh examples.sh || true
[[ -s relay.key && -s backup.key ]]
keys=$(cat relay.key backup.key)
sh examples.sh || true
[ "$(cat relay.key backup.key)" = "$keys" ]
`)
	s.run()
}

func TestSharedBackupExampleNeedsNoIdentity(t *testing.T) {
	t.Parallel()
	requireProgram(t, "bash", "curl", "sed")
	s := newSession(t)
	s.script.WriteString(initRelay + `
systemctl start agentmbx-relay
agentmbx relay backup --help | sed -n 's|/tmp/for-support|for-support|p' | sh
"$DOCS_BINARY" relay verify for-support.db
`)
	s.run()
}
