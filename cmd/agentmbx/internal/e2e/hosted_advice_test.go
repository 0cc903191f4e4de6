package e2e

import (
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// These tests follow the steps that a host prints when a hosted relay refuses it.

// newCustomer returns a hosted relay with long sessions, and a running host that is enrolled there.
func newCustomer(t *testing.T, env ...string) (h *hosted, studio *homeDir) {
	h = newHostedWith(t, "15m", env...)
	studio = newHome(t, "studio")
	h.join(studio)
	studio.start("--no-lan")
	return h, studio
}

func (h *homeDir) newLink(flags ...string) string {
	h.t.Helper()
	return strings.TrimSpace(h.run(append([]string{"pair", "--relay"}, flags...)...))
}

// wantStep runs a command that must give step, and must not point to the relay's operator.
func (h *homeDir) wantStep(code int, step string, args ...string) (output string) {
	h.t.Helper()
	r := runToEnd(h.t, h.command(args...))
	r.want(h.t, code, step)
	for line := range strings.Lines(r.out + r.errw) {
		if strings.Contains(line, "operator") && !strings.Contains(line, "pinned on first use") {
			h.t.Errorf("%s points to the operator: %s", args[0], line)
		}
	}
	return r.out + r.errw
}

// wantRefusal checks that join fails with step, and that the other commands then give it too.
func (h *homeDir) wantRefusal(relayURL, link, step string) (output string) {
	h.t.Helper()
	output = h.wantStep(3, step, "join", link)
	h.wantStep(0, step, "status")
	h.wantStep(0, step, "doctor")
	h.wantStep(3, step, "pair", "--relay")
	h.wantStep(0, step, "relay", "set", relayURL)
	h.wantStep(1, step, "daemon", "--once", "--no-lan")
	return output
}

var loginStep = regexp.MustCompile(`run agentmbx (login --base-url \S+)`)

// followLoginStep runs the login command in output.
func (h *homeDir) followLoginStep(output string) {
	h.t.Helper()
	h.run(strings.Fields(loginStep.FindStringSubmatch(output)[1])...)
}

func (h *homeDir) joinUntilPaired(link string, flags ...string) {
	h.t.Helper()
	testkit.WaitUntil(h.t, "the pairing is confirmed", func() bool {
		return strings.Contains(h.run(append([]string{"join", link}, flags...)...), "paired with")
	})
}

var clientLine = regexp.MustCompile(`client +(\S+)`)

// newSignedIn returns a host that has signed in and has no relay yet.
func (h *hosted) newSignedIn(name string) (home *homeDir, clientID string) {
	h.t.Helper()
	home = newHome(h.t, name)
	return home, clientLine.FindStringSubmatch(home.run("login", "--base-url", h.base))[1]
}

func TestStepsToSignIn(t *testing.T) {
	t.Parallel()
	h, studio := newCustomer(t)
	link, login := studio.newLink(), "run agentmbx login --base-url "+h.base
	newHome(t, "unused").wantStep(0, login, "relay", "set", h.relayURL)

	laptop := &homeDir{t: t, name: "laptop", dir: filepath.Join(t.TempDir(), "missing")}
	laptop.wantStep(3, login, "join", link, "--name", "laptop")
	laptop.followLoginStep(laptop.wantRefusal(h.relayURL, link, login))
	testkit.Equal(t, "status still names login", strings.Contains(laptop.run("status"), login), false)
	laptop.joinUntilPaired(link)

	// The issuer revokes the host under its running daemon.
	laptop.start("--no-lan")
	testkit.WaitUntil(t, "both wait in long polls", func() bool { return h.openPolls() == 2 })
	h.account("revoke", "laptop", "--reason", "mislaid")
	testkit.WaitUntil(t, "the log and the status have the step", func() bool {
		return strings.Contains(laptop.daemon.Output.String(), login) && strings.Contains(laptop.run("status"), login)
	})
	laptop.wantStep(0, login, "send", "owner@studio", "--subject", "Found", "--body", "x")
	client := connectMCP(laptop, "owner")
	result, _ := client.try("mbx_send", `{"to": ["owner@studio"], "subject": "s", "body": "x"}`)
	testkit.Contains(t, "MCP", result, login)
	laptop.followLoginStep(laptop.wantStep(3, login, "pair", "--relay"))
	testkit.WaitUntil(t, "the queued mail arrives", func() bool { return strings.Contains(studio.run("inbox"), "Found") })
}

func TestStepsForATakenName(t *testing.T) {
	t.Parallel()
	h, studio := newCustomer(t)
	lost, lostClient := h.newSignedIn("laptop")
	lost.joinUntilPaired(studio.newLink())

	second, _ := h.newSignedIn("laptop")
	link := studio.newLink("--replace", "laptop")
	second.wantRefusal(h.relayURL, link, "revoke it at the accounts issuer")
	h.account("revoke", lostClient, "--reason", "lost")
	second.joinUntilPaired(link)

	tablet, tabletClient := h.newSignedIn("laptop")
	link = studio.newLink()
	tablet.wantStep(3, "run agentmbx join LINK --name NAME", "join", link)
	tablet.joinUntilPaired(link, "--name", "tablet")

	third, _ := h.newSignedIn("laptop")
	link = studio.newLink("--replace", "laptop")
	third.wantStep(3, "run agentmbx leave on it", "join", link)
	second.run("leave", "--yes")
	third.joinUntilPaired(link)

	for _, flags := range []string{"--dry-run", "--dry-run --json", "--dry-run --stolen", "--dry-run --stolen --json", "--yes"} {
		_, result, plan := runOnStore(t, h.dir, strings.Fields("relay admin hosts revoke tablet --reason sold "+flags)...)
		testkit.Contains(t, flags+": plan", plan, "at the accounts issuer (client ID "+tabletClient)
		testkit.Contains(t, flags+": result", result, "client ID "+tabletClient)
	}
}

func TestStepsForAUsedSignInAndAFullAccount(t *testing.T) {
	t.Parallel()
	h, studio := newCustomer(t, "MBX_RELAY_LIMIT_ACCOUNT_HOSTS=2")
	link, laptop := studio.newLink(), shareSignIn(t, studio, "laptop")
	laptop.followLoginStep(laptop.wantRefusal(h.relayURL, link, "run agentmbx login"))
	laptop.joinUntilPaired(link)

	tablet, _ := h.newSignedIn("tablet")
	link = studio.newLink()
	tablet.wantRefusal(h.relayURL, link, "run agentmbx leave on a host")
	laptop.run("leave", "--yes")
	tablet.joinUntilPaired(link)

	desk, _ := h.newSignedIn("desk")
	link = studio.newLink()
	desk.wantStep(3, "revoke one at the accounts issuer", "join", link)
	h.account("revoke", "tablet", "--reason", "lost")
	desk.joinUntilPaired(link)
}
