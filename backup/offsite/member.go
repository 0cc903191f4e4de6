package offsite

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// Member is the store that writes to a folder. It must be safe for concurrent use.
type Member interface {
	// Load returns what Swap saved last, or nil, and a text that tells this store from a
	// copy of it, such as its machine and path.
	Load(ctx context.Context) (state []byte, place string, err error)
	// Swap durably saves next, if old is still saved.
	Swap(ctx context.Context, old, next []byte) (swapped bool, err error)
	// RecentBackups returns the SHA-256 of the latest backups that any version took of the store.
	RecentBackups(ctx context.Context) ([]string, error)
}

// RecoveringMember is a Member that can tell a restore from a rollback. If its store goes back in
// time and follows one of two relays, the other's restrictions set [Conflict.Orphans].
type RecoveringMember interface {
	// RecoveryDegraded reports whether a restore is already reporting what it left out.
	RecoveryDegraded(ctx context.Context) (bool, error)
}

// membership is what a Member saves.
type membership struct {
	writer
	Beats      map[string]int64 `json:"beats,omitempty"` // of the other writers, at the last check-in
	LegacySeen numbers          `json:"legacy_seen"`
	RecordSeen int64            `json:"record_seen,omitempty"` // the highest at the last check-in
	Conflict   Conflict         `json:"conflict,omitzero"`
	Rival      machine          `json:"rival,omitzero"` // the other relay of Conflict
	// CheckedUntil equals Conflict.Until unless 0.8.0 set that; see hasUncheckedRival.
	CheckedUntil time.Time `json:"checked_until,omitzero"`
}

// parseMembership decodes a Member's state. One that is missing or malformed makes the store a new
// writer. A malformed one may have recorded a lasting conflict, so it counts as one.
func parseMembership(state []byte) (m membership) {
	if len(state) == 0 {
		return membership{}
	}
	if json.Unmarshal(state, &m) != nil || m.ID == "" {
		return membership{Conflict: Conflict{Orphans: true}}
	}
	return m
}

// As returns the folder as m uses it: it lists, prunes and merges only the objects that m
// wrote or inherited, so that a copy of the store can share the folder safely.
func (f *Folder) As(m Member, key wire.PrivateKey) *Folder {
	return &Folder{client: f.client, at: f.at, fingerprint: f.fingerprint, key: f.key, member: m, signer: key, announcing: make(chan struct{}, 1)}
}

// ReadAs makes a folder without a Member show the lineage of the store that saved state,
// instead of the original's. It must not overlap with other calls.
func (f *Folder) ReadAs(state []byte) { f.reader = parseMembership(state) }

// ReadAsWriterOf is ReadAs for the store that wrote b.
func (f *Folder) ReadAsWriterOf(b Backup) { f.reader = membership{writer: writer{ID: b.origin.writer}} }

// announceBeat lets edit change s.self, uploads the member's next beat and returns a new
// scan. It precedes every write, so that a copy can see that this store is alive.
// Without a Member it writes nothing.
func (f *Folder) announceBeat(ctx context.Context, edit func(s *folderScan)) (folderScan, error) {
	if f.member == nil {
		s, err := f.scan(ctx, true)
		edit(&s)
		return s, err
	}
	select {
	case f.announcing <- struct{}{}:
		defer func() { <-f.announcing }()
	case <-ctx.Done():
		return folderScan{}, translateError(ctx, "update", f.at, ctx.Err())
	}
	var next writer
	for swapped := false; !swapped; { // only another replica's progress repeats this
		before, _, err := f.member.Load(ctx)
		if err != nil {
			return folderScan{}, err
		}
		s, err := f.scan(ctx, true)
		if err := cmp.Or(err, s.lineageErr); err != nil {
			return s, err
		}
		passedOver, err := f.rollbackPassesOver(ctx, s)
		if err != nil {
			return s, err
		}
		s.self.Conflict.Orphans = s.self.Conflict.Orphans || passedOver || s.hasOrphans() || f.wasReplaced(ctx, s)
		s.advanceBeat(f.signer.Public())
		edit(&s)
		s.self.Rival = s.findRival().machine()
		s.self.Monitors = f.listMonitors(s.self.Monitors)
		state, err := json.Marshal(s.self)
		if err != nil {
			return s, err
		}
		if swapped, err = f.member.Swap(ctx, before, state); err != nil {
			return s, err
		}
		next = s.self.writer
	}
	f.hasWritten.Store(true)
	signed, err := signDocument(f.signer, writerContext, next)
	if err != nil {
		return folderScan{}, err
	}
	// Replicas may overwrite each other's beats, so the listing is the check, not the bytes.
	if err := f.putMarker(ctx, next, signed); err != nil {
		return folderScan{}, err
	}
	s, err := f.scan(ctx, true)
	if err != nil {
		return s, err
	}
	own, listed := s.findWriter(next.ID)
	switch {
	case !listed || s.self.ID != next.ID:
		return s, notListedError(f.at)
	case own.readErr != nil: // upload nothing more unless new objects are readable
		return s, f.client.putSmall(ctx, f.at.join("probe"), []byte("probe"))
	}
	return s, nil
}

// advanceBeat makes s.self the next beat. Failed uploads leave it at most one ahead of the bucket.
func (s *folderScan) advanceBeat(key wire.PublicKey) {
	own, _ := s.findWriter(s.self.ID)
	m := &s.self
	m.RelayKey, m.Beat, m.Listed = key, max(m.Beat, own.Beat+1), s.highestNumbers()
	m.Claimed = m.Claimed.max(s.highestOf(m.ID)) // the store may be older than its lost marker
	m.Host, _ = os.Hostname()                    // only a hint for the operator
	if m.LegacySince.IsZero() {
		m.LegacySince = own.modified
	}
	if s.isCopy() {
		m.Settled = numbers{}
	} else if len(s.damaged) == 0 && s.checkLineage(m.writer) == nil {
		m.Settled = m.Listed
	}
	if len(s.headWriters()) == 1 && len(s.skipped) == 0 { // otherwise precedence or a skipped object depends on them
		m.Ancestors = slices.DeleteFunc(m.Ancestors, func(a ancestor) bool {
			_, exists := s.findWriter(a.ID)
			return !exists && !s.hasObjects(a.ID)
		})
	}
}

func (s folderScan) highestNumbers() (n numbers) {
	for _, o := range s.origins {
		n = n.max(o.number)
	}
	if len(s.backups) > 0 && s.backups[0].readErr != nil {
		n.Backup = s.backups[0].Receipt.N
	}
	if len(s.records) > 0 { // even if it is damaged
		n.Record = s.records[0].n
	}
	return n
}

// claimNumber reserves the next number of the sequence that of selects, so that two writers
// never use one name. Each uploads its claim before it reads the others', so at least one
// of two rivals sees the collision.
func (f *Folder) claimNumber(ctx context.Context, atLeast int64, of func(*numbers) *int64) (s folderScan, n int64, err error) {
	for range maxAttempts {
		s, err = f.announceBeat(ctx, func(s *folderScan) {
			taken := s.highestNumbers().max(s.self.Claimed).max(s.claimedByOthers())
			n = max(atLeast, *of(&taken)+1)
			*of(&s.self.Claimed) = n
		})
		if taken := s.claimedByOthers(); err != nil || *of(&taken) < n {
			return s, n, err
		}
	}
	return s, 0, fmt.Errorf("upload to %s: %w: another relay keeps writing there", f.at, ErrUnavailable)
}

func (s folderScan) claimedByOthers() (n numbers) {
	for _, w := range s.otherWriters() {
		n = n.max(w.Claimed)
	}
	return n
}

// Join makes the Member a writer of the folder now, if it is not one yet. Every write does.
func (f *Folder) Join(ctx context.Context) error {
	s, err := f.scan(ctx, false)
	if err == nil && s.self.Beat == 0 {
		_, err = f.announceBeat(ctx, func(*folderScan) {})
	}
	return err
}
