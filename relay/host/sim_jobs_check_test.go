package host

import (
	"bytes"
	"cmp"
	"database/sql"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

var departurePolicies = []string{state.PolicyLeft, state.PolicyForgotten}

// secretsIn returns the link's secrets that the files below dir have, in any of the program's encodings.
func (p *pipeline) secretsIn(dir string) (found []string) {
	key := p.home.keyOf(p.link).Key
	invite := testkit.Must(hex.DecodeString(strings.TrimPrefix(p.link.Invite.Token(), wire.InvitePrefix)))
	secrets := map[string][]byte{"the link": []byte(testkit.Must(p.link.Text())), "the link's token": []byte(p.link.Host.Token()),
		"the link's key as an array": testkit.Must(json.Marshal(key))}
	for name, secret := range map[string][]byte{"the link's key": key[:], "the invite": invite} {
		secrets[name] = secret
		secrets[name+" in hex"] = hex.AppendEncode(nil, secret)
		secrets[name+" in base64"] = base64.RawStdEncoding.AppendEncode(nil, secret)
		secrets[name+" in base64url"] = base64.RawURLEncoding.AppendEncode(nil, secret)
	}
	testkit.NoError(p.t, filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || !d.Type().IsRegular() {
			return err
		}
		content := readWithoutUnlocking(p, path)
		for name, secret := range secrets {
			if bytes.Contains(content, secret) {
				found = append(found, name+" in "+d.Name())
			}
		}
		return nil
	}))
	return found
}

// readWithoutUnlocking keeps the file open until the test ends, because closing it would drop this
// process's SQLite locks.
func readWithoutUnlocking(p *pipeline, path string) []byte {
	file := testkit.Must(os.Open(path))
	p.t.Cleanup(func() { _ = file.Close() })
	return testkit.Must(io.ReadAll(file))
}

// rowCounts has the number of rows in each table, and of each kind of fact, state row and policy.
type rowCounts map[string]int

// kindPrefix matches the lower-case words before the name, key or ID in the name of a row.
var kindPrefix = regexp.MustCompile(`^(?:[a-z_]+(?: |$))+|^[a-z_-]+[/:]?`)

func (p *pipeline) countRows() rowCounts {
	counts := rowCounts{}
	testkit.NoError(p.t, p.home.db.Read(p.t.Context(), func(t *hostdb.Tx) error {
		counts.add("host", func(query string) []string { return testkit.Must(t.Column[string](query)) },
			map[string]string{"facts": "name"})
		return nil
	}))
	p.relay.Stop()
	defer p.relay.Start()
	db := testkit.Must(sql.Open("sqlite", "file:"+filepath.Join(p.relay.Dir, sqlite.FileName)))
	defer db.Close()
	counts.add("relay", func(query string) (values []string) {
		rows := testkit.Must(db.Query(query))
		defer rows.Close()
		for rows.Next() {
			values = append(values, "")
			testkit.NoError(p.t, rows.Scan(&values[len(values)-1]))
		}
		testkit.NoError(p.t, rows.Err())
		return values
	}, map[string]string{"state": "name", "policies": "kind", "ops": "op"})
	return counts
}

// add counts the rows of one database. kindColumns names the column that has the kind of a table's rows.
func (c rowCounts) add(side string, column func(query string) []string, kindColumns map[string]string) {
	for _, table := range column("SELECT name FROM sqlite_schema WHERE type = 'table'") {
		for _, name := range column("SELECT " + cmp.Or(kindColumns[table], "''") + " FROM " + table) {
			c[strings.TrimSpace(side+" "+table+" "+kindPrefix.FindString(name))]++
		}
	}
}

// checkGrowth shows that the rows of jobs go away again, or have a limit.
func (p *pipeline) checkGrowth(before rowCounts) {
	t := p.t
	t.Logf("new rows after the last job: %v", p.countRows().minus(before))
	messages := p.home.count("messages")
	testkit.Equal(t, "pruned", p.home.prune(time.Hour).Removed, int64(messages))
	p.idleUntil(p.clock.Now().Add(2 * p.relay.Relay.DedupHorizon())) // a notice of expiry has a dedup row too
	p.displaceDepartures()
	grown := p.countRows().minus(before)
	t.Logf("new rows after a prune and the sweeps: %v", grown)

	testkit.Equal(t, "IDs of pruned messages", grown["host pruned_ids"], messages)
	limits := p.growthLimits(messages)
	for _, kind := range slices.Sorted(maps.Keys(grown)) {
		if grown[kind] > limits[kind] {
			t.Errorf("%s has %d more rows; want at most %d", kind, grown[kind], limits[kind])
		}
	}
}

// growthLimits returns how many more rows of each kind there may be in the end. Other kinds may not grow.
func (p *pipeline) growthLimits(messages int) rowCounts {
	limits := rowCounts{
		"host audit":              maxAudit,
		"host facts unpaired key": maxUnpairedKeys,     // see TestKeysOfJobsAreForgottenOnceTheyCannotBeReplayed
		"host pruned_ids":         messages,            // never deleted, to detect duplicates from any peer
		"relay state rejections-": 16,                  // the shards
		"relay alerts":            p.events["restore"], // until they are sent, which this relay does not do
	}
	for _, op := range []string{"backup", "clock-jump", "clock-settled", "leave", "restore", "rotate", "sweep"} {
		limits["relay ops "+op] = store.LogKeep
	}
	for _, single := range []string{
		"host facts receipt_seq", "host facts removals applied", "host facts sender list", "host sqlite_sequence",
		"relay sqlite_sequence", "relay state job-wanted:", "relay state presence-summary",
	} {
		limits[single] = 1
	}
	for _, ofTheHost := range []string{
		"host rotations", "relay acked", "relay enrolments", "relay former_keys", "relay last_seen", "relay lineages",
		"relay policies admission", "relay rotations", "relay state pairing", "relay state presence/",
		"relay enc_ad_records", "relay enc_ads", "relay listed_senders", "relay sender_lists", "relay seqs", "relay state legacy-host/",
	} {
		limits[ofTheHost] = 1 + p.events["rotation"] // one for each of its keys
	}
	return limits
}

// maxAudit is the constant of that name in hostdb.
const maxAudit = 10_000

func (c rowCounts) minus(before rowCounts) rowCounts {
	grown := rowCounts{}
	for kind, n := range c {
		if n > before[kind] {
			grown[kind] = n - before[kind]
		}
	}
	return grown
}

// displaceDepartures runs a sweep as if as many further hosts had left as the relay keeps, and then
// removes the records of those.
func (p *pipeline) displaceDepartures() {
	p.relay.change(func(tx store.Tx) (err error) {
		for i := 0; i < store.KeepDepartures && err == nil; i++ {
			err = tx.SetPolicy(store.Policy{Kind: state.PolicyForgotten, Subject: fmt.Sprint("later ", i), Value: []byte(`{"routine":true}`), ChangedAt: p.clock.Now()})
		}
		return err
	})
	p.relay.sweep()
	p.relay.sql("DELETE FROM policies WHERE subject GLOB 'later *'")
}
