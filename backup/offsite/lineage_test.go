package offsite

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/store/revocation"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

const modelKeep = 2

// modelStore is what a backup or a copy of a volume holds.
type modelStore struct {
	State   []byte
	Revoked []byte // one host each
	Serial  int
}

// modelRelay is a store in one place.
type modelRelay struct {
	*rig
	saved     *memoryMember
	revoked   []byte
	backups   []string // that it took or inherited, oldest first
	lastWrite time.Time
}

// model runs production and at most one copy against one bucket.
type model struct {
	*rig
	random           *rand.Rand
	clock            *bucketClock
	production, copy *modelRelay
	actor            *modelRelay
	authors          map[string]*modelRelay // of the objects in the bucket
	serial           int
	hosts            byte
	// unnoticed is how long production has been silent since the copy's first write, or -1.
	// Until it writes, nothing tells the copy from a recovery.
	unnoticed time.Duration
	samePlace bool // the copy has production's place
	// ambiguous is set once a copy has revoked a host unnoticed. Production may then require a take-over.
	ambiguous bool
}

//test:slow
func TestTwoRelaysInOneFolder(t *testing.T) {
	seeds := 12
	if testing.Short() {
		seeds = 2
	}
	for seed := range uint64(seeds) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			r := newRig(t)
			m := &model{rig: r, random: rand.New(rand.NewPCG(seed, 0)), clock: newBucketClock(r.server), authors: map[string]*modelRelay{}, unnoticed: -1}
			m.clock.onWrite = m.checkWrite
			m.production = m.start(modelStore{}, nil, "")
			m.backup(m.production)
			for step := range 60 {
				t.Logf("%d: %s", step, m.step())
				m.check()
				if t.Failed() {
					return
				}
			}
			m.checkCleanUp()
		})
	}
}

// A snapshot may be the last state of its writer, and still lack what a successor revoked.
func TestSnapshotInheritsFromItsSuccessors(t *testing.T) {
	for _, c := range []struct {
		name                string
		successor, snapshot string // their places; the original's is "first"
		inherits            bool
	}{
		{"restored twice", "second", "third", true},
		{"restored twice in one new place", "second", "second", true},
		{"from before a restore in place", "first", "first", true},
		{"the stopped original beside a copy", "second", "first", false},
	} {
		t.Run(c.name, func(t *testing.T) {
			r := newRig(t)
			m := &model{rig: r, clock: newBucketClock(r.server)}
			original := m.start(modelStore{}, nil, "first")
			older := modelStore{State: original.saved.state}
			m.sync(original)
			snapshot := original.saved.state

			older.Revoked = []byte{1}
			m.start(older, nil, c.successor)
			got := m.revokedIn(m.as(&memoryMember{state: snapshot, place: c.snapshot}).Folder)
			if inherits := len(got) > 0; inherits != c.inherits {
				t.Errorf("got revocations %v; want the successor's: %t", got, c.inherits)
			}
		})
	}
}

func (m *model) start(s modelStore, backups []string, place string) *modelRelay {
	m.serial++
	if place == "" {
		place = fmt.Sprint("machine ", m.serial)
	}
	saved := &memoryMember{state: s.State, place: place}
	r := &modelRelay{rig: m.as(saved), saved: saved, revoked: slices.Clone(s.Revoked), backups: slices.Clone(backups)}
	m.sync(r)
	return r
}

// restore starts a relay from the bucket alone.
func (m *model) restore() *modelRelay {
	var data bytes.Buffer
	var s modelStore
	if err := m.Download(m.Context(), testkit.Must(m.Find(m.Context(), "")), &data, nil); err != nil || json.Unmarshal(data.Bytes(), &s) != nil {
		m.Fatalf("got %q, %v; want a backup", &data, err)
	}
	s.Revoked = m.revokedIn(m.Folder)
	r := m.start(s, m.production.backups, "")
	m.backup(r)
	return r
}

func (m *model) sync(r *modelRelay) Conflict {
	m.actor = r
	access := revocation.Record{V: 1, StoreCreated: created}
	for _, host := range r.revoked {
		access.Revoked = append(access.Revoked, revocation.Enrolment{Key: wire.PublicKey{host}})
	}
	if got, err := r.PutRecord(m.Context(), Record{Access: access}, PutOptions{Key: m.key}); err != nil || got.Missing > 0 {
		m.Fatalf("got %+v, %v; want a record that lacks nothing", got, err)
	}
	return r.checkIn(m.clock.Now(), false)
}

func (m *model) backup(r *modelRelay) {
	m.actor = r
	m.serial++
	l, _ := r.local(1)
	data := testkit.Must(json.Marshal(modelStore{r.saved.state, r.revoked, m.serial}))
	sum := sha256.Sum256(data)
	l.File, l.Manifest.Bytes, l.Manifest.SHA256 = bytes.NewReader(data), int64(len(data)), hex.EncodeToString(sum[:])
	r.backups = append(r.backups, testkit.Must(r.Upload(m.Context(), m.key, l, nil)).Name)
	r.prune(modelKeep)
}

func (m *model) step() string {
	r, who, p := m.production, "production", m.production
	if m.copy != nil && m.random.IntN(3) > 0 {
		r, who = m.copy, "the copy"
	}
	noticed := m.unnoticed < 0
	switch n := m.random.IntN(14); {
	case n < 3:
		m.backup(r)
		return who + " takes a backup"
	case n < 5:
		m.hosts++
		m.ambiguous = m.ambiguous || r != p && !noticed
		r.revoked = append(r.revoked, m.hosts)
		m.sync(r)
		return who + " revokes a host"
	case n == 5:
		m.actor = r
		r.prune(modelKeep)
		for _, b := range testkit.Must(r.ListAll(m.Context())) {
			if author := m.authors[b.Name]; author != r && m.clock.Now().Sub(author.lastWrite) <= abandonedAfter {
				if err := r.Mark(m.Context(), m.key, b, damageReport(b), nil); err != nil {
					m.Fatal(err)
				}
			}
		}
		return who + " prunes, and fails to verify the others' backups"
	case n == 6 && (noticed || r != p || !m.samePlace):
		r.rig = m.as(r.saved)
		m.sync(r)
		return who + " restarts"
	case n == 7 && noticed:
		m.production = m.start(modelStore{State: p.saved.state, Revoked: p.revoked}, p.backups, "")
		return "production moves to another machine"
	case n == 8 && noticed:
		m.production = m.restore()
		if c := m.sync(m.production); !slices.Equal(m.production.revoked, p.revoked) || c != (Conflict{Orphans: c.Orphans && m.ambiguous}) {
			m.Errorf("recovered: got revocations %v and %+v; want %v and no conflict", m.production.revoked, c, p.revoked)
		}
		return "production is lost and recovers"
	case n < 11 && m.copy == nil && noticed:
		return m.makeCopy()
	case n == 10 && m.copy != nil:
		m.copy = nil
		return "the copy is deleted"
	case n == 11 && m.copy != nil:
		m.sync(m.copy)
		ours, theirs := m.sync(p), m.sync(m.copy)
		if ours.Copy || !ours.Until.After(m.clock.Now()) || !theirs.Copy {
			m.Errorf("got %+v on production and %+v on the copy; want both to report", ours, theirs)
		}
		return "both check in"
	}
	pause := time.Duration(1+m.random.IntN(5)) * day
	if noticed || m.unnoticed+pause >= abandonedAfter {
		m.sync(p)
	} else {
		m.unnoticed += pause
	}
	m.clock.Advance(pause)
	if m.copy != nil {
		m.sync(m.copy)
	}
	return fmt.Sprint(pause, " pass")
}

func (m *model) makeCopy() string {
	p := m.production
	m.sync(p)
	volume := modelStore{State: p.saved.state, Revoked: p.revoked}
	kind := m.random.IntN(3)
	m.samePlace = kind == 2
	switch kind {
	case 0:
		m.copy = m.restore()
	case 1:
		m.copy = m.start(volume, p.backups, "")
	case 2: // a snapshot of the running relay, with the same host name, path and inode
		m.sync(p)
		m.copy = m.start(volume, p.backups, p.saved.place)
	}
	m.unnoticed = 0
	return fmt.Sprint("a copy of kind ", kind, " starts")
}

func (m *model) checkWrite(method, name string) {
	m.actor.lastWrite = m.clock.Now()
	if m.actor != m.copy {
		m.unnoticed = -1
	}
	if author := m.authors[name]; author != nil && author != m.actor && (method != http.MethodDelete || m.clock.Now().Sub(author.lastWrite) <= abandonedAfter) {
		m.Errorf("got %s %s; want another relay's object left alone", method, name)
	}
	m.authors[name] = m.actor
	if method == http.MethodDelete {
		delete(m.authors, name)
	}
}

func (m *model) revokedIn(f *Folder) []byte {
	records, warnings, err := f.Records(m.Context(), created, nil)
	if err != nil || len(warnings) > 0 {
		m.Fatalf("got %q, %v; want readable records", warnings, err)
	}
	hosts := map[byte]bool{}
	for _, r := range records {
		for _, e := range r.Access.Revoked {
			hosts[e.Key[0]] = true
		}
	}
	return slices.Sorted(maps.Keys(hosts))
}

func (m *model) check() {
	p := m.production
	for _, name := range p.backups[max(len(p.backups)-modelKeep, 0):] {
		if m.authors[name] == nil {
			m.Errorf("production's backup %s was removed", name)
		}
	}
	m.checkView("production", p.Folder, p)
	if m.unnoticed < 0 {
		m.checkView("a recovery", m.Folder, p)
	}
	// Only the production relay may prune the objects that a copy inherited.
	if c := m.copy; c != nil && m.authors[c.backups[len(c.backups)-1]] != nil {
		m.checkView("the copy", c.Folder, c)
	}
	if ConflictIn(p.saved.state).Copy {
		m.Error("production takes itself for the copy")
	}
}

// checkView checks the backup that a drill or restore takes from f, and the revocations.
func (m *model) checkView(who string, f *Folder, r *modelRelay) {
	if b, err := f.Find(m.Context(), ""); err != nil || b.Name != r.backups[len(r.backups)-1] {
		m.Errorf("%s: got backup %s, %v; want the last of %q", who, b.Name, err, r.backups)
	}
	if got := m.revokedIn(f); !slices.Equal(got, r.revoked) {
		m.Errorf("%s: got revocations %v; want %v", who, got, r.revoked)
	}
}

// checkCleanUp checks that nothing stays of the copies and the lost relays.
func (m *model) checkCleanUp() {
	p := m.production
	m.copy = nil
	if m.sync(p).Orphans {
		if err := p.TakeOver(m.Context()); err != nil || !m.ambiguous {
			m.Fatalf("took over: %v; want that to be required only after an unnoticed revocation", err)
		}
	}
	m.clock.Advance(abandonedAfter + day)
	for range keepRecords {
		m.hosts++
		p.revoked = append(p.revoked, m.hosts)
		m.sync(p)
	}
	for range modelKeep + 1 { // a writer is removed one prune after its last object
		m.backup(p)
	}
	if c := m.sync(p); c.Copy || c.Until.After(m.clock.Now()) {
		m.Errorf("got %+v; want no conflict", c)
	}
	if keys := m.server.Keys(); len(keys) != 2*modelKeep+keepRecords+1 {
		m.Errorf("got\n%s\nwant %d backups, %d records and one writer", strings.Join(keys, "\n"), modelKeep, keepRecords)
	}
	if got := parseMembership(p.saved.state).Ancestors; len(got) > 0 {
		m.Errorf("got ancestors %+v; want none", got)
	}
}
