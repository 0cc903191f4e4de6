package e2e

import (
	"fmt"
	"syscall"
	"testing"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// sendFlood queues 320 items from the host "noisy".
func sendFlood(t *testing.T, url string) {
	t.Helper()
	noisy, target := newClient("noisy"), newClient("target")
	noisy.enrol(t, url)
	target.enrol(t, url)
	for range 2 {
		items := make([]pushItem, 160)
		for i := range items {
			items[i] = noisy.item(target)
		}
		if _, err := noisy.push(url, relayKey(t, url), items...); err != nil {
			t.Fatal(err)
		}
	}
}

// The operator leaves a frozen relay for another, ends a flood there, and finds its crash in the log.
func TestTwoRelaysByKeyboard(t *testing.T) {
	t.Parallel()
	for _, size := range [][2]int{{80, 24}, {160, 45}} {
		t.Run(fmt.Sprintf("%dx%d", size[0], size[1]), func(t *testing.T) {
			t.Parallel()
			env := []string{"LC_ALL=C.UTF-8", "XDG_CONFIG_HOME=" + t.TempDir()}
			dirs := map[string]string{"dev": t.TempDir(), "prod": t.TempDir()}
			dev, prod := serve(t, dirs["dev"]), serve(t, dirs["prod"])
			for name, dir := range dirs {
				add := plainProgram(t, nil, "relay", "context", "add", name, "--store-dir", dir)
				add.Env = env
				if out, err := add.CombinedOutput(); err != nil {
					t.Fatalf("add %s: %v\n%s", name, err, out)
				}
			}
			sendFlood(t, prod.url)
			prod.Kill()
			serve(t, dirs["prod"])
			defer dev.Kill()
			dev.Signal(syscall.SIGSTOP)

			m := newTmux(t, size[0], size[1], env, testkit.Program(t), "relay", "admin", "--context", "dev", "--refresh", "300ms")
			m.awaitText("[1 Overview]")
			m.keys(":ctx", "Enter")
			m.awaitText("dev (current)", "healthy")
			m.keys(":ctx prod", "Enter")
			m.awaitText("switched to prod", "320 queued")
			m.keys("Enter")
			m.awaitText("o by sender")
			m.keys("o")
			m.awaitText("X block+discard")
			m.keys("X")
			m.awaitText("Discard 320 items", "on relay prod")
			m.keys("Enter", "yes", "Enter")
			m.awaitText("noisy: blocked; discarded 320 items")
			m.keys(":log since:12h", "Enter")
			m.awaitText("crash", "block")
		})
	}
}
