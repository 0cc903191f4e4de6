package e2e

import (
	"slices"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay/host"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// TestFiveMachinesFormAGroup joins five machines that reach only the relay with one link. It then
// replaces a dead one and shuts out a stolen one, with two commands each.
func TestFiveMachinesFormAGroup(t *testing.T) {
	t.Parallel()
	onEachPrivateRelay(t, func(t *testing.T, n *networks, server machine) {
		group, daemons, subnet := map[string]machine{}, map[string]*process{}, 2
		join := func(name string, args ...string) machine {
			subnet++
			m := machine{t, n.addHost(subnet), t.TempDir()}
			m.run(append([]string{"join"}, args...)...)
			group[name] = m
			daemons[name], _ = spawn(t, m.command("daemon"), daemonReady)
			return m
		}
		invite := server.run("relay", "admin", "invites", "create", "--uses", "6")
		home := join("home", invite, "--name", "home")
		link := home.run("pair", "--group", "--uses", "4", "--invite", invite)
		for _, name := range []string{"laptop", "tablet", "studio", "runner"} {
			join(name, link, "--name", name)
		}
		awaitGroup(t, group)
		for name, m := range group {
			m.run("send", "*", "--from", "builder", "--subject", "from "+name, "--body", "text")
		}
		for _, m := range group {
			for name := range group {
				m.awaitOutput("from "+name, "inbox")
			}
		}

		daemons["laptop"].Kill()
		studio := group["studio"]
		studio.run("send", "owner@laptop", "--subject", "for the laptop", "--body", "text")
		laptop := join("laptop", home.run("pair", "--replace", "laptop", "--invite", invite))
		awaitGroup(t, group)
		studio.run("resend", "--to", "laptop", "--yes")
		laptop.awaitOutput("for the laptop", "inbox")

		daemons["home"].Stop() // the command sends the list itself
		server.run("relay", "admin", "hosts", "revoke", "tablet", "--stolen", "--reason", "stolen", "--yes")
		home.run("peers", "remove", "tablet")
		runToEnd(t, group["tablet"].command("join", link)).want(t, 3, "")
		delete(group, "tablet")
		awaitGroup(t, group)
		laptop.run("send", "owner@studio", "--subject", "without the introducer", "--body", "text")
		studio.awaitOutput("without the introducer", "inbox")
	})
}

func (m machine) awaitOutput(text string, args ...string) {
	m.t.Helper()
	testkit.WaitUntil(m.t, text, func() bool { return strings.Contains(m.run(args...), text) })
}

// awaitGroup waits until each machine has exactly the others as its peers.
func awaitGroup(t *testing.T, group map[string]machine) {
	t.Helper()
	statusOf := func(m machine) host.Status { return decode[host.Status](t, runToEnd(t, m.command("status", "--json"))) }
	fingerprints := map[string]string{}
	for name, m := range group {
		fingerprints[name] = statusOf(m).Fingerprint
	}
	for name, m := range group {
		testkit.WaitUntil(t, "the peers of "+name, func() bool {
			peers := statusOf(m).Peers
			return len(peers) == len(group)-1 && !slices.ContainsFunc(peers, func(p host.Peer) bool { return p.Fingerprint != fingerprints[p.Name] })
		})
	}
}
