//go:build integration && linux

package imagetest

import (
	"net/http"
	"strings"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

const adminSection = "Administer from your machine"

func (o *owner) addAdminDomain() {
	blocks := o.guide.blocks(o.t, adminSection, 4)
	printed := o.run(blocks[0])
	o.run(blocks[0]) // it can be repeated
	for _, block := range []string{blocks[1], blocks[3]} {
		testkit.Contains(o.t, "the next steps of relay init", printed, block)
	}
	o.run(blocks[1])

	// A first attempt fails, and leaves an empty token file.
	o.platform.latest().stop()
	o.mustFail(blocks[2])
	o.run("railway redeploy --yes")
	o.run(blocks[2])

	testkit.Contains(o.t, "status", o.run("agentmbx relay status --context railway"), "public URL  "+relayURL)
	testkit.Contains(o.t, "railway check", o.run("railway ssh -- agentmbx railway check"), "(real-ip), for a domain with the target port 7375")
	token := strings.TrimSpace(readFile(o.t, o.home, "railway.token"))
	unknownRoute := o.requestCode(relayURL+"/v1/no-such-route", token)
	for _, route := range []string{"/v1/status", "/v1/backups", "/v1/overview"} {
		testkit.Equal(o.t, route+" on the admin domain", o.requestCode("https://"+adminDomain+route, token), http.StatusOK)
		testkit.Equal(o.t, route+" without a token", o.requestCode("https://"+adminDomain+route, ""), http.StatusUnauthorized)
		if got := o.requestCode(relayURL+route, token); got != unknownRoute || got == http.StatusOK {
			o.t.Errorf("%s on the mail domain: got %d; want the refusal of an unknown route, %d", route, got, unknownRoute)
		}
	}
}

// requestCode returns the status code of a GET request.
func (o *owner) requestCode(url, token string) int {
	request := testkit.Must(http.NewRequestWithContext(o.t.Context(), http.MethodGet, url, nil))
	if token != "" {
		request.Header.Set("Authorization", "Bearer "+token)
	}
	response, err := o.edge.client.RoundTrip(request)
	testkit.NoError(o.t, err)
	testkit.NoError(o.t, response.Body.Close())
	return response.StatusCode
}

// throughAdminDomain checks that a job uses the admin domain, and opens no tunnel.
func (o *owner) throughAdminDomain(job func()) {
	before := o.edge.adminCalls.Load()
	job()
	if o.edge.adminCalls.Load() == before {
		o.t.Error("no request went through the admin domain")
	}
	o.platform.mu.Lock()
	defer o.platform.mu.Unlock()
	if o.platform.hasRun(sshConfig) {
		o.t.Error("the owner has set up a tunnel")
	}
}

// runCronJob runs the guide's crontab entry as cron does, with prefix before its command.
func (o *owner) runCronJob(prefix string) {
	path, entry, _ := strings.Cut(o.guide.blocks(o.t, "From cron", 2)[1], "\n")
	job := o.find(`^(?:\S+ ){5}([^%\n]+)$`, entry) // cron ends a command at %
	job = prefix + " " + job
	printed, err := o.execute("", "env", "-i", "-C", o.home, "HOME="+o.home, "LOGNAME=owner", "SHELL=/bin/sh", path, "/bin/sh", "-c", job)
	testkit.NoError(o.t, err)
	testkit.Equal(o.t, "the job's output", printed, "")
	o.run("agentmbx relay verify ~/relay-backups/*.age --identity " + o.exportBackupKey())
}

func (o *owner) backUpFromCron() {
	o.run(o.guide.blocks(o.t, "From cron", 2)[0])
	o.hosts.queueMail(o.t)
	o.runCronJob("")
	o.mustFail("agentmbx relay admin hosts revoke " + o.hosts.laptop.name + " --reason test --yes --context railway-cron")
	o.follow("Download a backup", 1)
}

// restoreUnderTheTUI keeps the TUI open while a restore restarts the relay.
func (o *owner) restoreUnderTheTUI() {
	const tmux = "LANG=C.UTF-8 tmux -f /dev/null -S ~/tmux.sock "
	o.run(tmux + "new-session -d -x 140 -y 50 '" + o.guide.blocks(o.t, adminSection, 4)[3] + "'")
	defer o.run(tmux + "kill-server")
	waitForText := func(text string) {
		testkit.WaitUntil(o.t, "the TUI shows "+text, func() bool { return strings.Contains(o.run(tmux+"capture-pane -p"), text) })
	}
	waitForText("Overview")
	o.run(tmux + "send-keys 3")
	waitForText(o.hosts.laptop.name)
	o.restore(o.backUpThenChange())
	waitForText(o.hosts.enrol(o.t, "later").name)
}

// useTunnel follows the alternative to the admin domain, for the owner and for cron.
func (o *owner) useTunnel() {
	toLoopback := strings.NewReplacer("https://"+adminDomain, quoted(o.t, "http://127.0.0.1:7375"))
	o.run(quoted(o.t, "railway variable set MBX_ADMIN_LISTEN=127.0.0.1:7375"))
	o.run(toLoopback.Replace(o.guide.blocks(o.t, adminSection, 4)[2]))
	o.follow("An SSH tunnel", 1)
	o.run(toLoopback.Replace(o.guide.blocks(o.t, "From cron", 2)[0]))
	o.run("railway redeploy --yes") // closes the tunnel
	o.runCronJob(quoted(o.t, "ssh -f -L 7375:127.0.0.1:7375 railway-relay sleep 600 &&"))
}
