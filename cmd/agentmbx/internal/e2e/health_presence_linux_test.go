package e2e

import (
	"fmt"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// settleTime is how long a relay that has started waits for its hosts.
const settleTime = 5 * time.Minute

// serveWithAbsentHost starts a relay from which beta last pulled an hour ago.
func (r *watchedRelay) serveWithAbsentHost() {
	server, name := r.useDatabase()
	r.useBucket()
	r.serveHosts()
	r.pullAsBeta()
	r.Stop()
	server.Exec(r.t, server.AdminDSN(name), fmt.Sprintf(`UPDATE agentmbx_relay.state SET value = '{"at":%q,"version":"unknown"}' WHERE name LIKE 'presence/%%';
		UPDATE agentmbx_relay.state SET value = '{"since":%[1]q}' WHERE name = 'presence-summary'`, time.Now().Add(-time.Hour).UTC().Format(time.RFC3339)))
	r.serve()
	r.run("admin", "hosts", "show", "beta").want(r.t, 0, "offline since")
}

func (r *watchedRelay) pullAsBeta() {
	_, _, err := r.beta.pull(r.url, 0, "")
	testkit.NoError(r.t, err)
}

func stopWatchedHost(r *watchedRelay) (repair func()) {
	r.serveWithAbsentHost()
	r.run("admin", "hosts", "watch", "beta").want(r.t, 0, "watching beta")
	return r.pullAsBeta
}

func rekeyWithoutHosts(r *watchedRelay) (repair func()) {
	r.serveHosts()
	r.pullAsBeta()
	r.Stop()
	r.env = append(r.env, "MBX_RELAY_KEY="+strings.TrimSpace(runProgram(r.t, nil, "relay", "keygen").out))
	r.run("rekey", "--confirm", r.key.Fingerprint(), "--reason", "stolen").want(r.t, 0, "")
	r.serve()
	return r.pullAsBeta
}
