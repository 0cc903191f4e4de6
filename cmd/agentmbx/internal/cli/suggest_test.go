package cli

import (
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// In each text, ^ marks where the flags belong.
func TestSuggestionsGetTheTarget(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		line, resolved string // the command line, and the flags that its context fills in
		flags          string
		texts          []string
	}{
		{line: "send --home it's", flags: ` --home 'it'\''s'`, texts: []string{
			"run agentmbx next --wait --thread 01J --mailbox owner^",
			"run agentmbx join LINK^ or agentmbx init^, or set MBX_HOME",
			"run agentmbx peers remove studio^. Then see agentmbx relay quarantine^ (agentmbx doctor^)",
			"run agentmbx relay set https://relay.example:7374 --key ab-cd^; then agentmbx daemon --once^ regularly",
			"agentmbx relay quarantine discard ID...^\nagentmbx sent^ shows the cause",
			"run agentmbx work --jobs 2^ -- make test",
			"run agentmbx pair^ here, then agentmbx join on the other machine",
			"run agentmbx doctor and agentmbx relay quarantine on the peer",
			"On each machine, run agentmbx join and paste the link",
			"run agentmbx peers remove NAME there",
			"ask the operator to run: agentmbx relay admin hosts approve ab-cd",
			"create a second host with agentmbx join --home DIR",
			"see agentmbx cancel -h",
			`no mailbox "see agentmbx status": see agentmbx mailbox^`,
			"upgrade agentmbx there, or see /opt/agentmbx status",
		}},
		{line: "relay status --context prod", resolved: "--url https://a.example --token-file t", flags: " --context prod", texts: []string{
			"run agentmbx relay backup^ to keep this store",
			"run agentmbx relay restore latest --restart --force^",
			"run agentmbx relay verify 'a, b.db'^ for details",
			"run agentmbx relay rekey, or agentmbx doctor",
			"run agentmbx relay restore a.db --store-dir /data",
			"see agentmbx relay status --context other",
			"create one on the relay's machine with agentmbx relay admin tokens create NAME",
			"railway ssh -- agentmbx relay backup",
			"it was not written by agentmbx relay backup",
		}},
		{line: "relay status --url https://a.example --token-file t --ca-file c", flags: " --url https://a.example --token-file t --ca-file c", texts: []string{
			"see agentmbx relay admin hosts pending^",
			"connect with: agentmbx relay context add RELAY --url ADMIN_URL --token-file FILE",
		}},
		{line: "relay status --context dev", resolved: "--store-dir /data", flags: " --store-dir /data", texts: []string{"run agentmbx relay serve^"}},
		{line: "relay status --context dev --store-dir d", flags: " --store-dir d", texts: []string{"run agentmbx relay drill^"}},
		{line: "relay status --store-dir d --config c", flags: " --config c", texts: []string{"run agentmbx relay serve --store-dir /d^"}},
		{line: "evidence status --file e.db", flags: " --file e.db", texts: []string{"see agentmbx evidence poison list^"}},
		{line: "relay status", resolved: "--context current --store-dir /data", texts: []string{"run agentmbx relay backup"}},
		{line: "bench --url http://127.0.0.1:1", texts: []string{"see agentmbx relay admin hosts"}},
		{line: "relay status --url https://ann:secret@a.example --token-file " + admin.TokenPrefix + "x", texts: []string{"see agentmbx relay backups"}},
	} {
		target := recordTarget(t, c.line, c.resolved)
		for _, text := range c.texts {
			want := strings.ReplaceAll(text, "^", c.flags)
			testkit.Equal(t, c.line, target.Apply(strings.ReplaceAll(text, "^", "")), want)
			testkit.Equal(t, c.line+", applied twice", target.Apply(want), want)
		}
	}
}
