//go:build integration

package e2e

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/agentmbx/agentmbx/relay/util/netutil/proxytest"
)

// TestTinyproxy makes every outbound call through Tinyproxy. Tinyproxy cannot resolve the
// test's host names, so it forwards to a test proxy that can.
func TestTinyproxy(t *testing.T) {
	port, config := quietPort(t), filepath.Join(t.TempDir(), "tinyproxy.conf")
	settings := fmt.Sprintf("Listen 127.0.0.1\nPort %s\nTimeout 60\nMaxClients 100\nBasicAuth operator tinysecret\nUpstream socks5 %s:%s@%s\n",
		port, proxytest.User, proxytest.Password, proxytest.Start(t).Addr)
	if err := os.WriteFile(config, []byte(settings), 0o600); err != nil {
		t.Fatal(err)
	}
	spawn(t, exec.Command("tinyproxy", "-d", "-c", config), regexp.MustCompile("Accepting connections"))
	t.Run("right password", func(t *testing.T) { wantCallsPassProxy(t, "http://operator:tinysecret@127.0.0.1:"+port) })
	t.Run("wrong password", func(t *testing.T) { wantRefusalsNameProxy(t, "http://operator:mistyped@127.0.0.1:"+port, "mistyped") })
}
