package e2e

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/admin/workflow"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// "config show --url" prints the settings of the running relay, not those of the caller's shell.
func TestConfigShowOfARemoteRelay(t *testing.T) {
	t.Parallel()
	full, fullHash := newToken(t)
	reading, readingHash := newToken(t)
	const secret = "path-that-is-a-password"
	p := serve(t, t.TempDir(), "MBX_ADMIN_LISTEN=127.0.0.1:0", "MBX_ADMIN_TOKEN_SHA256="+fullHash, "MBX_ADMIN_READONLY_TOKEN_SHA256="+readingHash,
		"MBX_HEARTBEAT_URL=http://"+testkit.RefusingAddr(t)+"/"+secret, "MBX_RELAY_AUTHORITY=approval")
	url := adminAddressLine.FindStringSubmatch(p.stdout.String())[1]
	show := func(token string, flags ...string) commandResult {
		t.Helper()
		got := runProgram(t, []string{"MBX_RELAY_AUTHORITY=host-key"}, append([]string{"relay", "config", "show", "--url", url, "--token-file", token}, flags...)...)
		if strings.Contains(got.out+got.errw, secret) {
			t.Errorf("config show %q: got the secret in\n%s%s", flags, got.out, got.errw)
		}
		return got
	}

	authority, unset := regexp.MustCompile(`(?m)authority +approval +env MBX_RELAY_AUTHORITY$`), regexp.MustCompile(`(?m) default$`)
	for _, tt := range []struct {
		flags        []string
		withDefaults bool
	}{{nil, true}, {[]string{"--only-set"}, false}} {
		got := show(full, tt.flags...)
		got.want(t, 0, "env MBX_HEARTBEAT_URL")
		if !authority.MatchString(got.out) || unset.MatchString(got.out) != tt.withDefaults {
			t.Errorf("config show %q: got\n%s\nwant the relay's authority, and defaults: %t", tt.flags, got.out, tt.withDefaults)
		}
		show(reading, tt.flags...).want(t, cmdutil.CodeRefused, "read-only")
	}

	list := decode[[]workflow.Setting](t, show(full, "--only-set", "--json"))
	at := slices.IndexFunc(list, func(s workflow.Setting) bool { return s.Variable == "MBX_HEARTBEAT_URL" })
	if at < 0 || !list[at].Secret || list[at].Value == "" {
		t.Errorf("got %+v; want the heartbeat URL as a masked secret", list)
	}
	show(full, "--port", "1").want(t, cmdutil.CodeUsage, "--port applies only to a local store")
}

// A setting that needs a restart is shown with the source of the value that is still in use.
func TestConfigShowAfterAReload(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	file := filepath.Join(dir, "agentmbx.yaml")
	testkit.NoError(t, os.WriteFile(file, []byte("public_url: https://relay.example\n"), 0o600))
	token, hash := newToken(t)
	p := serve(t, dir, "MBX_ADMIN_LISTEN=127.0.0.1:0", "MBX_ADMIN_TOKEN_SHA256="+hash, "MBX_RELAY_CHECK_PUBLIC_URL=false")
	remote := []string{"--url", adminAddressLine.FindStringSubmatch(p.stdout.String())[1], "--token-file", token}
	testkit.NoError(t, os.WriteFile(file, []byte("limits: {enrolments: 4321}\n"), 0o600))
	runProgram(t, nil, append([]string{"relay", "config", "reload"}, remote...)...).want(t, 0, "needs a restart: public_url")
	got := runProgram(t, nil, append([]string{"relay", "config", "show", "--only-set"}, remote...)...)
	got.want(t, 0, "https://relay.example")
	got.want(t, 0, "4321")
}
