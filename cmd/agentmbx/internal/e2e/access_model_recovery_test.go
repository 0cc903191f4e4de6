package e2e

import (
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// storeCopy is a backup or a snapshot.
type storeCopy struct {
	number     int
	source     string // a file, URL, folder or database
	onPostgres bool
	key        wire.PrivateKey
	facts      factSet
}

func (s *scenario) describeCopy(number int, source string) storeCopy {
	return storeCopy{number, source, s.relay.onPostgres, s.relay.key, maps.Clone(s.model.store)}
}

func (s *scenario) allSettings() startSettings {
	return startSettings{authority: s.authority, bucket: s.relay.bucket != nil}
}

// someSettings returns the operator's settings, sometimes without the authority or the bucket.
func (s *scenario) someSettings() startSettings {
	settings := s.allSettings()
	if s.chance(35) {
		settings.authority = ""
	}
	if s.chance(15) {
		settings.bucket = false
	}
	return settings
}

// start starts the relay, which must learn what the bucket knows before it serves.
func (s *scenario) start(settings startSettings) {
	d, lacking := s.relay, s.model.onlyInBucket()
	s.launch(settings)
	// A snapshot can bring back a store that replaced the one in the folder's backups.
	if s.startedEmpty && d.onPostgres && d.hasCondition(storeReplaced) {
		s.acceptEmptyStore()
	}
	if !settings.bucket {
		if len(s.model.known(factUsedBucket)) > 0 {
			d.WaitForText("MBX_BACKUP_URL", 1) // it must report that its bucket is not set
		}
		return
	}
	if s.bucketInDoubt {
		s.reviewStart(lacking)
	}
	if !d.bucketDown && s.chance(15) {
		s.failBucket()
	}
}

// launch starts the relay's process, and adds the issuer if it refuses to start without one.
func (s *scenario) launch(settings startSettings) {
	d, m := s.relay, s.model
	d.settings = settings
	s.noteStart(settings)
	if d.serve() {
		return
	}
	mayNeedIssuer := m.authority() == accountAuthority
	if s.bucketInDoubt { // it may have restored an earlier setting
		mayNeedIssuer = s.private == accountAuthority
	}
	if settings.authority != "" || !mayNeedIssuer {
		s.t.Fatalf("the relay does not start: %v", d.Err)
	}
	s.wantReport("it cannot check tokens without its settings", d.Output.String(), "MBX_RELAY_AUTHORITY")
	s.logf("the relay refuses to start without its issuer")
	settings.authority = s.authority
	s.launch(settings)
}

// noteStart adds what the store learns from a start.
func (s *scenario) noteStart(settings startSettings) {
	m := s.model
	s.logf("start on %s, with authority %q, bucket %t", map[bool]string{false: "SQLite", true: "PostgreSQL"}[s.relay.onPostgres], settings.authority, settings.bucket)
	if settings.bucket {
		m.merge(m.bucket)
		m.add(fact{kind: factUsedBucket})
	}
	if settings.authority != "" {
		m.add(fact{kind: factAuthority, text: settings.authority})
	} else if m.authority() != openAuthority {
		s.reach(authorityRemembered)
	}
}

func (s *scenario) wantReport(what, output, text string) {
	s.t.Helper()
	if !strings.Contains(output, text) {
		s.t.Fatalf("the relay does not report that %s: want %q in\n%s", what, text, output)
	}
}

// stop stops the relay gracefully, which uploads its latest changes.
func (s *scenario) stop() {
	d := s.relay
	d.setBucketDown(false)
	d.awaitIdle()
	d.client.Close()
	d.Stop()
	if d.settings.bucket {
		maps.Copy(s.model.bucket, s.model.store)
	}
}

// loseStore stops the relay and drops what its store knew. If the bucket is down, the relay
// is killed, and loses the changes that it could not upload.
func (s *scenario) loseStore() {
	if d := s.relay; d.bucketDown {
		if s.model.unsaved(factRevoked) {
			testkit.WaitUntil(d.t, "the relay reports that it cannot upload a revocation", func() bool { return d.hasCondition("bucket-failing") })
		}
		d.Kill()
		d.setBucketDown(false)
	} else {
		s.stop()
	}
	s.model.store = factSet{}
}

// startRecovered starts the relay after a recovery, which some hosts do not notice at first.
func (s *scenario) startRecovered() {
	s.folderBackup = storeCopy{} // the folder may be lost, and a restored relay takes a backup
	s.start(s.relay.settings)
	for _, f := range s.model.history {
		if !s.model.store[f] && slices.Contains([]factKind{factRotated, factRevoked, factForgotten, factLeft, factBlocked}, f.kind) {
			subject := f.text
			if f.key != nil {
				subject = f.key.label
			}
			s.logf("  the relay cannot know: %s %s", f.kind, subject)
		}
	}
	for _, h := range s.hosts[1:] {
		if h.away = s.chance(40); h.away {
			s.logf("  %s is away", h.current())
		}
	}
}

func (s *scenario) openOrClose() bool {
	if s.authority == s.private {
		s.authority = openAuthority
	} else {
		s.authority = s.private
	}
	settings := s.someSettings()
	settings.authority = s.authority
	s.stop()
	s.start(settings)
	return true
}

// failBucket lets a relay that has just started finish its uploads, and then makes the bucket
// fail until the relay stops.
func (s *scenario) failBucket() {
	s.awaitUploads()
	s.logf("the bucket fails")
	s.relay.setBucketDown(true)
}

func (s *scenario) awaitUploads() {
	d := s.relay
	d.awaitIdle()
	testkit.WaitUntil(d.t, "the bucket has every change", func() bool { return d.status().Offsite.Lag == 0 })
	maps.Copy(s.model.bucket, s.model.store)
}

func (s *scenario) backUp() bool {
	d := s.relay
	toFolder := d.settings.bucket || d.onPostgres // a replica's folder outlives the store
	if toFolder && !d.bucketDown && s.chance(60) {
		s.takeBackup()
		return true
	}
	s.logf("take backup %d to a file", len(s.backups))
	manifest := d.backUp(filepath.Join(s.t.TempDir(), "relay.backup"))
	s.backups = append(s.backups, s.describeCopy(len(s.backups), manifest.File))
	return true
}

// takeBackup takes a backup to the relay's folder and, if it has one, to the bucket.
func (s *scenario) takeBackup(flags ...string) {
	manifest := s.relay.backUp(flags...)
	s.folderBackup = s.describeCopy(len(s.backups), manifest.File)
	if manifest.Offsite == "" {
		s.logf("take a backup to the folder")
		return
	}
	s.logf("take backup %d to the folder and the bucket", len(s.backups))
	s.backups = append(s.backups, s.describeCopy(len(s.backups), manifest.Offsite))
}

// restart restarts the relay, and takes a snapshot while it is stopped.
func (s *scenario) restart() bool {
	s.stop()
	s.logf("take snapshot %d", len(s.snapshots))
	s.snapshots = append(s.snapshots, s.describeCopy(len(s.snapshots), s.relay.saveSnapshot()))
	s.start(s.someSettings())
	return true
}

func (s *scenario) reachableBackups(settings startSettings) []storeCopy {
	return matching(s.backups, func(b storeCopy) bool { return settings.bucket || !offsite.IsURL(b.source) })
}

// restorableBackups returns the backups that can replace the current store.
func (s *scenario) restorableBackups(settings startSettings) []storeCopy {
	return matching(s.reachableBackups(settings), func(b storeCopy) bool {
		return b.key.Public() == s.relay.key.Public() ||
			slices.ContainsFunc(s.model.known(factRekeyed), func(f *fact) bool { return f.text == b.key.Public().Fingerprint() })
	})
}

// restore restores a backup over the store, which loses no fact.
func (s *scenario) restore() bool {
	settings := s.someSettings()
	b := s.pick(s.restorableBackups(settings))
	if b.source == "" {
		return false
	}
	s.preserved = s.queuedMail()
	s.stop()
	s.logf("restore backup %d over the store", b.number)
	s.restoreOver(b, settings)
	return true
}

// restoreOver restores a backup over the stopped relay's store, and starts the relay.
func (s *scenario) restoreOver(b storeCopy, settings startSettings) {
	s.relay.settings = settings
	s.relay.offline("restore", b.source)
	s.restoreTokens(b.facts)
	s.model.merge(b.facts)
	s.startRecovered()
}

// rollBack replaces the store with a snapshot, with or without the documented rotate-epoch.
func (s *scenario) rollBack() bool {
	d, snapshot := s.relay, s.pick(s.snapshots)
	if snapshot.source == "" {
		return false
	}
	s.loseStore()
	s.logf("roll back to snapshot %d", snapshot.number)
	d.loadSnapshot(snapshot.source, snapshot.onPostgres)
	d.settings = s.someSettings()
	s.model.merge(snapshot.facts)
	s.rekeyFrom(snapshot.key)
	if s.chance(50) {
		s.logf("rotate the epoch")
		d.offline("rotate-epoch", "--reason", "test")
	}
	if d.settings.bucket && slices.ContainsFunc(s.model.all(factRevoked), func(f *fact) bool {
		return s.model.bucket[f] && s.model.refusal(f.key) == ""
	}) {
		s.reach(revocationMerged)
	}
	s.startRecovered()
	return true
}

// loseVolume loses the whole store.
func (s *scenario) loseVolume() bool {
	s.loseStore()
	s.logf("lose the volume")
	s.relay.destroyStore()
	s.recoverStore()
	return true
}

// recoverStore starts the relay without a store. The operator may restore a backup first.
func (s *scenario) recoverStore() {
	d := s.relay
	d.settings = s.someSettings()
	if d.settings.bucket && s.chance(15) {
		s.loseRecords()
	}
	b := s.pick(s.reachableBackups(d.settings))
	if b.source == "" || s.chance(25) || d.settings.bucket && s.chance(60) {
		s.restoreTokens(nil) // the start may restore from the bucket
		s.startedEmpty = true
		s.startRecovered()
		if !d.settings.bucket {
			d.WaitForText("created an empty", 1)
		}
		return
	}
	s.logf("restore backup %d", b.number)
	current := d.key
	d.key = b.key
	got := d.offline("restore", b.source)
	d.key = current
	if !d.settings.bucket {
		s.wantReport("later revocations are lost", got.out, "admitted again")
	}
	s.restoreTokens(b.facts)
	s.model.merge(b.facts)
	s.rekeyFrom(b.key)
	s.startRecovered()
}

// rekeyFrom gives the current relay key to a store that has another.
func (s *scenario) rekeyFrom(old wire.PrivateKey) {
	if fingerprint := old.Public().Fingerprint(); old.Public() != s.relay.key.Public() {
		s.logf("rekey")
		args := []string{"rekey", "--confirm", fingerprint, "--reason", "test"}
		if d := s.relay; d.settings.bucket {
			s.reach(rekeyRefused)
			d.setBucketDown(true)
			runProgram(s.t, d.env(), append([]string{"relay"}, args...)...).want(s.t, cmdutil.CodeRefused, "cannot read the revocations in the bucket")
			d.setBucketDown(false)
		} else if d.bucket != nil { // the store may have used the bucket
			args = append(args, "--force")
		}
		s.relay.offline(args...)
		s.model.add(fact{kind: factRekeyed, text: fingerprint})
	}
}

// rekey requires a store that has all that the bucket knows. By design, the relay merges
// nothing that was signed with the old key, which may be stolen.
func (s *scenario) rekey() bool {
	d := s.relay
	if d.bucket != nil && !d.settings.bucket {
		return false
	}
	s.stop()
	old := d.key
	d.key = newRelayKey(s.t)
	if fingerprint := old.Public().Fingerprint(); !d.onPostgres && !d.bucketDown && s.chance(50) {
		s.reach(rekeyedAtStart)
		d.overrides = []string{"MBX_RELAY_REKEY_FROM=" + fingerprint}
		defer func() { d.overrides = nil }()
		s.model.add(fact{kind: factRekeyed, text: fingerprint})
	} else {
		s.rekeyFrom(old)
	}
	settings := s.someSettings()
	settings.bucket = d.settings.bucket
	s.start(settings)
	if s.seed%2 == 1 && settings.bucket && !d.bucketDown { // other seeds restore the old key's backups
		s.pruneOldKeys()
	}
	return true
}

// pruneOldKeys deletes the backups from before a rekey, which loses no fact. The relay may refuse,
// or keep some, as beside another relay with its key.
func (s *scenario) pruneOldKeys() {
	d := s.relay
	s.takeBackup()
	d.online("drill").want(s.t, 0, "")
	s.logf("delete the backups of old keys")
	got := d.online("backups", "prune", "--old-keys", "--yes", "--json")
	if got.code != 0 && got.code != cmdutil.CodeRefused {
		s.t.Fatalf("got exit code %d\n%s%s", got.code, got.out, got.errw)
	}
	if got.out == "" {
		s.logf("  %s", strings.TrimSpace(got.errw))
		return
	}
	removed := backup.RemovedPaths(decode[admin.OldKeysResult](s.t, got).Decisions)
	s.logf("  %d copies deleted", len(removed))
	s.backups = slices.DeleteFunc(s.backups, func(b storeCopy) bool {
		if !slices.Contains(removed, b.source) {
			return false
		}
		if b.key.Public() == d.key.Public() {
			s.t.Fatalf("backup %d has the current keys, but was deleted", b.number)
		}
		return true
	})
}

func (s *scenario) migrate() bool {
	d := s.relay
	if d.database == nil {
		return false
	}
	s.stop()
	to := "postgres"
	if d.onPostgres {
		to = "sqlite"
	}
	s.logf("migrate to %s", to)
	d.onPostgres = true // the command needs the database in both directions
	d.offline("migrate", "--to", to)
	d.onPostgres = to == "postgres"
	s.start(s.someSettings())
	return true
}
