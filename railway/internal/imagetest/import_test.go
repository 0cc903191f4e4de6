//go:build integration && linux

package imagetest

//test:file slow

import (
	"database/sql"
	"encoding/json"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func TestRailwayImageImport(t *testing.T) {
	o := newOwner(t)
	o.release(repository, testkit.Program(t))
	fixture, old := filepath.Join(repository, "relay/store/sqlite/testdata/typescript-relay"), filepath.Join(t.TempDir(), "final.db")
	runScript(t, o.clone, `install -m 600 "$1/relay.key" .; install -m 600 "$1/relay.db" "$2"`, fixture, old)
	var want struct {
		Epoch string
		Items []any
	}
	testkit.NoError(t, json.Unmarshal([]byte(readFile(t, fixture, "expected.json")), &want))

	o.platform.domainRemoved.Store(true)
	o.createProject()
	const none = ""
	setUp := o.guide.blocks(t, "Deploy a relay", 5)
	o.runInTerminal(setUp[2], relayURL, none, none, none, none, "yes")
	o.run(setUp[3])

	// The old relay was running when it took its backup.
	db, now := testkit.Must(sql.Open("sqlite", old)), time.Now()
	_, err := db.Exec(fmt.Sprintf(`UPDATE meta SET v = '%d' WHERE k = 'heartbeat'; UPDATE meta SET v = '%[2]s' WHERE k = 'expiry_from';
		UPDATE dedup SET accepted_at = '%[2]s'; UPDATE items SET accepted_at = '%[2]s', expires_at = '%s'`,
		now.UnixMilli(), wire.FormatTime(now.Add(-time.Hour)), wire.FormatTime(now.Add(24*time.Hour))))
	testkit.NoError(t, err, db.Close())
	o.set("OLD", old)
	o.run(strings.Join(o.guide.blocks(t, "Replace a TypeScript relay", 2), "\n"))
	o.platform.domainRemoved.Store(false)
	o.run(setUp[4])
	o.run("railway config apply && railway redeploy --yes")

	o.checkRestored(snapshot{Fingerprint: "2241-28fe-77cd-67ad", Epoch: want.Epoch})
	items := o.run("railway ssh -- agentmbx relay admin items list --all --json-lines")
	testkit.Equal(t, "queued items", strings.Count(items, `"seq":`), len(want.Items))
	testkit.Contains(t, "the hosts", o.run("railway ssh -- agentmbx relay admin hosts list"), "revoked")
	o.checkHealth()

	// The image refuses the old relay's volume, which that relay must still be able to use.
	o.platform.loseVolume(t)
	describe := "cd " + o.platform.volume + " && find . -printf '%p %u %m %s\\n' && cksum relay.*"
	runScript(t, o.platform.volume, `cp "$1" relay.db; touch relay.lock`, old)
	before := runScript(t, "/", describe)
	_, err = o.try("railway redeploy --yes")
	testkit.NoError(t, err)
	d := o.platform.latest()
	testkit.WaitUntil(t, "the log names the import", func() bool { return strings.Contains(d.log.String(), "railway.md#replace-a-typescript-relay") })
	d.stop()
	testkit.Equal(t, "the old volume", runScript(t, "/", describe), before)
}
