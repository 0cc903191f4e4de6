//go:build linux

package powercut

import (
	"crypto/sha256"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"testing"
	"time"

	_ "modernc.org/sqlite"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay/client"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// sweepRelay runs sweep on a relay command. check must start a relay and return it. Mail
// that this relay accepts after a failed attempt must survive a power cut.
func (m *machine) sweepRelay(run func() string, check func(reported string) *relay) {
	m.sweep(relayProcedure(run, check))
}

func relayProcedure(run func() string, check func(reported string) *relay) procedure {
	return procedure{
		rewind: true,
		run:    run,
		check:  func(reported string) { check(reported) },
		resume: func(reported string) func() {
			r := check(reported)
			l := newLedger(r)
			l.mustPush(r, oneMessage)
			return func() { l.checkMail(check(reported)) }
		},
	}
}

// report runs a command and returns a field of its JSON output.
func (m *machine) report(field, line string, args ...string) string {
	p := m.start(line, append(args, "--json")...)
	p.wait()
	return p.field(field)
}

var epochLine = regexp.MustCompile(`(?m)^epoch +(\S+)\n`)

// serveAndStop starts and stops the relay, and returns the epoch that it announced.
func (m *machine) serveAndStop() string {
	p := m.start(serve)
	m.await("the relay to start", func() bool { return !p.running() || p.find(epochLine) != "" })
	p.stop()
	return p.find(epochLine)
}

// fillStore starts a relay that has mail and a revoked host.
func (m *machine) fillStore() (*relay, *ledger) {
	r := m.startRelay()
	l := newLedger(r)
	l.addHistory(r)
	return r, l
}

func (l *ledger) addHistory(r *relay) {
	l.mustPush(r, batch{8, 3000})
	before := len(l.revoked)
	l.revoke(r.m, r.enrol())
	if len(l.revoked) == before {
		r.m.Fatalf("the host was not revoked")
	}
}

// stopOrKill stops or kills the relay at random, so that the store may be left with a WAL.
func (r *relay) stopOrKill() {
	if r.m.random.IntN(2) == 0 {
		r.stop()
	}
	r.m.crash()
}

// verifyRollbackCopy requires a good copy of the store as it was before a restore or migration.
func (m *machine) verifyRollbackCopy(pattern string, args ...string) {
	m.Helper()
	copies := m.disk.glob(storeDir + "/rollback/" + pattern)
	if len(copies) == 0 {
		m.Fatalf("the earlier store was not kept")
	}
	for _, path := range copies {
		m.run("relay verify", append(args, m.path(path))...)
	}
}

func TestFirstStart(t *testing.T) {
	t.Parallel()
	repeat(t, "sweep", func(m *machine) {
		m.sweepRelay(m.serveAndStop, func(epoch string) *relay {
			r := m.startRelay()
			if epoch != "" && r.info.Epoch != epoch {
				m.Fatalf("the store of epoch %s was replaced: %s", epoch, r.process)
			}
			m.checkStore()
			return r
		})
	})
}

func TestRecovery(t *testing.T) {
	t.Parallel()
	repeat(t, "sweep", func(m *machine) {
		_, l := m.fillStore() // the sweep kills the relay
		m.sweepRelay(m.serveAndStop, func(string) *relay { return l.restart(m) })
	})
}

func TestBackup(t *testing.T) {
	t.Parallel()
	repeat(t, "sweep", (*machine).sweepBackup)
}

func TestCompressedBackup(t *testing.T) {
	t.Parallel()
	repeat(t, "sweep", func(m *machine) {
		identity, _, err := backup.GenerateIdentity(false)
		m.check(err)
		m.env = append(m.env, "MBX_BACKUP_AGE_IDENTITY="+identity, "MBX_BACKUP_COMPRESS=true")
		m.sweepBackup()
	})
}

func (m *machine) sweepBackup() {
	r, l := m.fillStore()
	r.stopOrKill()
	served := m.random.IntN(2) == 0
	m.sweep(procedure{
		rewind: true,
		prepare: func() {
			if served {
				m.startRelay()
			}
		},
		run: func() string { return m.report("file", "relay backup") },
		check: func(file string) {
			var backups []struct {
				Path     string
				Verified bool
			}
			m.run("relay backups --json").decode(&backups)
			found := file == ""
			for _, b := range backups {
				m.run("relay verify", b.Path)
				if b.Path == file && b.Verified {
					found = true
				}
			}
			if !found {
				m.Fatalf("got backups %v; want %s, verified", backups, file)
			}
			l.restart(m)
			m.run("relay backup")
		},
	})
}

func TestRekey(t *testing.T) {
	t.Parallel()
	repeat(t, "sweep", func(m *machine) {
		r, l := m.fillStore()
		r.stopOrKill()
		old := r.info
		m.sweepRelay(func() string {
			return m.report("to", "relay rekey --confirm", old.RelayKey.Fingerprint())
		}, func(fingerprint string) *relay {
			r := m.startRelay()
			if fingerprint != "" && r.info.RelayKey.Fingerprint() != fingerprint {
				m.Fatalf("the rekey to %s was undone: %s", fingerprint, r.process)
			}
			if (r.info.RelayKey == old.RelayKey) != (r.info.Epoch == old.Epoch) {
				m.Fatalf("only one of key and epoch has changed: %s", r.process)
			}
			l.epoch = r.info.Epoch
			l.audit(r)
			return r
		})
	})
}

// The next start completes an interrupted rekey at start-up, and never repeats it.
func TestRekeyAtStart(t *testing.T) {
	t.Parallel()
	repeat(t, "sweep", func(m *machine) {
		r, l := m.fillStore()
		r.stopOrKill()
		key, err := wire.GenerateKey()
		m.check(err)
		m.env = append(m.env, "MBX_RELAY_KEY="+key.Seed(), "MBX_RELAY_REKEY_FROM="+r.info.RelayKey.Fingerprint())
		m.sweepRelay(m.serveAndStop, func(epoch string) *relay {
			r := m.startRelay()
			if r.info.RelayKey != key.Public() || m.exists(storeDir+"/relay.key") {
				m.Fatalf("the rekey is incomplete: %s", r.process)
			}
			if epoch != "" && r.info.Epoch != epoch {
				m.Fatalf("the rekey was repeated: %s", r.process)
			}
			l.epoch = r.info.Epoch
			l.audit(r)
			return r
		})
	})
}

// An interrupted import is complete, or can be repeated.
func TestImport(t *testing.T) {
	t.Parallel()
	repeat(t, "sweep", func(m *machine) {
		const fixture = "../../relay/store/sqlite/testdata/typescript-relay"
		source := filepath.Join(m.dir, "source")
		m.startProgram("cp", "-r", fixture, source).succeed()
		m.startProgram("chmod", "-R", "go=", source).succeed()
		source = filepath.Join(source, "relay.db")
		var want struct{ Items []any }
		m.readJSON(fixture+"/expected.json", &want)
		complete := func(reported string) {
			if reported == "" && !m.exists(storeDir+"/relay.db") {
				m.run("relay import", source)
			}
			var got struct{ Items int } // counted before a relay expires the old mail
			m.checkStore().decode(&got)
			if got.Items != len(want.Items) {
				m.Fatalf("got %d items; want %d", got.Items, len(want.Items))
			}
		}
		m.sweep(procedure{
			rewind: true,
			run:    func() string { return m.report("epoch", "relay import", source) },
			check: func(reported string) {
				complete(reported)
				m.startRelay()
			},
			resume: func(reported string) func() {
				complete(reported)
				r := m.startRelay()
				l := newLedger(r)
				l.mustPush(r, oneMessage)
				return func() { l.restart(m) }
			},
		})
	})
}

func (m *machine) readJSON(path string, v any) {
	data, err := os.ReadFile(path)
	m.check(err)
	m.check(json.Unmarshal(data, v))
}

// postponeExpiry makes the mail and the block in a fixture's store last at least another year.
func (m *machine) postponeExpiry(path string) {
	db, err := sql.Open("sqlite", path)
	m.check(err)
	until := time.Now().AddDate(1, 0, 0).UnixMilli()
	_, errItems := db.Exec("UPDATE items SET expires_at = max(expires_at, ?)", until)
	_, errDeny := db.Exec("UPDATE deny SET until = max(until, ?)", until)
	m.check(errors.Join(errItems, errDeny, db.Close()))
}

func TestMigration(t *testing.T) {
	t.Parallel()
	repeat(t, "sweep", func(m *machine) {
		const fixture = "../compat/testdata/release-74d8a63"
		// The fixture's settings name ports that the test does not own.
		m.startProgram("tar", "--no-same-owner", "--exclude=agentmbx.yaml", "-xzf", fixture+"/data.tar.gz", "-C", m.dir).succeed()
		m.postponeExpiry(filepath.Join(m.dir, "relay/relay.db"))
		m.startProgram("mkdir", "-p", filepath.Dir(m.path(storeDir))).succeed()
		m.startProgram("cp", "-r", filepath.Join(m.dir, "relay"), m.path(storeDir)).succeed()
		identity := filepath.Join(m.dir, "age-identity.txt")
		key, err := os.ReadFile(identity)
		m.check(err)
		m.env = append(m.env, "MBX_BACKUP_AGE_RECIPIENT="+regexp.MustCompile(`age1\w+`).FindString(string(key)))
		var want struct{ Pulls map[string]any } // each host's hashes, or the status that refuses it
		m.readJSON(fixture+"/expected.json", &want)
		var hosts map[string]struct{ Name, Seed string }
		m.readJSON(filepath.Join(m.dir, "client-keys.json"), &hosts)

		m.sweepRelay(m.serveAndStop, func(string) *relay {
			r := m.startRelay()
			for _, name := range slices.Sorted(maps.Keys(want.Pulls)) {
				key, err := wire.ParsePrivateKey(hosts[name].Seed)
				m.check(err)
				items, err := r.queue(client.Caller{Host: hosts[name].Name, Key: key})
				var hashes []string
				for _, item := range items {
					hashes = append(hashes, fmt.Sprintf("%x", sha256.Sum256(item.Wire)))
				}
				got := fmt.Sprint(hashes)
				if unauthorised(err) {
					got, err = "401", nil
				}
				if err != nil || got != fmt.Sprint(want.Pulls[name]) {
					m.Fatalf("pull of %s: got %s, %v; want %v", name, got, err, want.Pulls[name])
				}
			}
			m.verifyRollbackCopy("*.db.age", "--identity", identity)
			m.checkStore()
			return r
		})
	})
}
