package e2e

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// shareSignIn returns a new home with a copy of another's sign-in.
func shareSignIn(t *testing.T, from *homeDir, name string) *homeDir {
	t.Helper()
	home := newHome(t, name)
	for _, file := range []string{"cloud.key", "account.json"} {
		data := testkit.Must(os.ReadFile(filepath.Join(from.dir, file)))
		testkit.NoError(t, os.WriteFile(filepath.Join(home.dir, file), data, 0o600))
	}
	return home
}

// wantPass runs one pass with the relay of the home's sign-in, and checks its output.
func wantPass(t *testing.T, home *homeDir, want string) {
	t.Helper()
	set, errSet := home.command("relay", "set").CombinedOutput()
	out, err := home.command("daemon", "--once", "--no-lan").CombinedOutput()
	if !strings.Contains(string(out), want) {
		t.Fatalf("got %s%s(%v, %v); want %q", set, out, errSet, err, want)
	}
}

func TestLoginReplacesACopiedOrRevokedSignIn(t *testing.T) {
	t.Parallel()
	h := newHosted(t)
	original := newHome(t, "original")
	h.join(original)
	wantPass(t, original, "(ok)")

	refused, unused := shareSignIn(t, original, "refused"), shareSignIn(t, original, "unused")
	wantPass(t, refused, "SIGN_IN_USED")
	external := unused.command("login", "--base-url", h.base)
	external.Env = append(external.Env, "MBX_ACCOUNT_TOKEN_CMD=true")
	if out, err := external.CombinedOutput(); err == nil || !strings.Contains(string(out), "move cloud.key") {
		t.Errorf("login with a token command: got %v, %s; want the key to be kept", err, out)
	}
	for _, home := range []*homeDir{refused, unused} {
		h.join(home)
		wantPass(t, home, "(ok)")
	}
	h.account("revoke", "refused")
	h.join(refused)
	wantPass(t, refused, "(ok)")

	h.admin("hosts", "forget", "original", "--reason", "to enrol again", "--yes")
	wantPass(t, original, "(ok)")
}
