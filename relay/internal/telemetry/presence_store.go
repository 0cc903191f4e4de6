package telemetry

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// presenceBatch is the number of hosts that one transaction reads or saves.
const presenceBatch = 250

// PresenceRow is the last change of a host's presence or version. Its JSON is a stored format.
type PresenceRow struct {
	Online bool `json:"online,omitempty"`
	// At is when an offline host last pulled, as far as the relay knows. It is after the last rekey
	// if, and only if, the host has pulled since then.
	At      time.Time `json:"at"`
	Version string    `json:"version"`
}

// EndAtRekey returns the row as offline since a rekey, if its host was online then and has not pulled since.
func (row PresenceRow) EndAtRekey(rekey time.Time) PresenceRow {
	if row.Online && !row.At.After(rekey) {
		row.Online, row.At = false, rekey
	}
	return row
}

// ReadPresence returns a host's stored row. Its At is zero if there is none.
func ReadPresence(v store.Reader, key wire.PublicKey) (PresenceRow, error) {
	return store.StateJSON[PresenceRow](v, state.Presence+key.String())
}

// PresenceSummary describes all rows. Its JSON is a stored format.
type PresenceSummary struct {
	Since  time.Time `json:"since"` // when a release that kept no presence last served the store
	Online int64     `json:"online"`
	// Complete means that hosts have had OnlineWithin to make a recorded pull since then.
	Complete bool `json:"complete,omitempty"`
	// PulledKey is the fingerprint that the relay's key had when a host last pulled.
	PulledKey string `json:"pulled_key,omitempty"`
}

// ReadSummary returns the store's summary, or the one that the first save starts with.
func (p *Presence) ReadSummary(v store.Reader) (_ PresenceSummary, stored bool, _ error) {
	s, err := store.StateJSON[PresenceSummary](v, state.PresenceSummary)
	isVoid := p.restarts && s.Since.Before(p.since)
	if s.Since.IsZero() || isVoid {
		return PresenceSummary{Since: p.since}, false, err
	}
	return s, true, err
}

// LastRekey returns when the relay's key was last changed, or zero.
func LastRekey(v store.Reader) (time.Time, error) {
	entries, err := v.Log("rekey", 0, 1)
	if len(entries) == 0 {
		return time.Time{}, err
	}
	return entries[0].At, err
}

// errNoSpace ends a save on a full disk, whose last space is reserved for heartbeats and acks.
var errNoSpace = errors.New("no space for presence")

// Save finds the hosts that have gone offline, and stores the changes. Call it after each heartbeat.
// What it cannot store stays in memory for the next call.
func (p *Presence) Save(ctx context.Context, epoch string, now time.Time) error {
	p.expire(now)
	if err := p.saveAll(ctx, epoch, now); err != nil && !errors.Is(err, errNoSpace) {
		return err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.savedAt = now
	return nil
}

func (p *Presence) saveAll(ctx context.Context, epoch string, now time.Time) error {
	// The hosts are listed before they are published, and published before their rows are read.
	// So another replica either knows that this one has a host, or has already stored it as offline.
	changes := p.listUnsaved()
	if err := p.publish(ctx, now); err != nil {
		return err
	}
	var peers peerHosts
	var summary PresenceSummary
	var stored bool
	err := p.env.View(store.WithRecurring(ctx, "presence"), func(v store.Reader) (err error) {
		if peers, err = p.readPeers(v); err != nil {
			return err
		}
		summary, stored, err = p.ReadSummary(v)
		return err
	})
	if err != nil {
		return err
	}
	if err := p.adopt(ctx, epoch, peers, now); err != nil {
		return err
	}
	for batch := range slices.Chunk(changes, presenceBatch) {
		if err := p.saveBatch(ctx, batch, peers); err != nil {
			return err
		}
	}
	next := summary
	next.Online, next.Complete = p.countWith(peers), summary.Complete || p.IsSettled(now)
	if p.AnyPulled() {
		next.PulledKey = p.key
	}
	if stored && next == summary {
		return nil
	}
	return p.update(ctx, func(tx store.Tx) error {
		current, _, err := p.ReadSummary(tx)
		if current.PulledKey == p.key { // another replica may just have stored it
			next.PulledKey = p.key
		}
		return cmp.Or(err, store.SetStateJSON(tx, state.PresenceSummary, next))
	})
}

func (p *Presence) update(ctx context.Context, write func(store.Tx) error) error {
	var hasSpace bool
	err := p.env.Update(ctx, func(tx store.Tx) error {
		tx.MarkRoutine()
		if hasSpace = tx.Room(); !hasSpace {
			return nil
		}
		return write(tx)
	})
	if err == nil && !hasSpace {
		return errNoSpace
	}
	return err
}

// adopt takes over the hosts that the store has as online, and that no process has in its memory. There
// can be such hosts only after a start, a pause, a new epoch or a change of the replicas. It also corrects the
// offline hosts whose time is in the future, which would otherwise never have been away for long.
func (p *Presence) adopt(ctx context.Context, epoch string, peers peerHosts, now time.Time) error {
	situation := epoch + " " + strings.Join(peers.processes, " ")
	if situation == p.adoptedIn { // only Save writes it
		return nil
	}
	orphans := map[wire.PublicKey]trackedHost{}
	for after, more := state.Presence, true; more; {
		var rows []store.StateRow
		var rekey time.Time
		err := p.env.View(ctx, func(v store.Reader) (err error) {
			if rekey, err = LastRekey(v); err != nil {
				return err
			}
			rows, err = v.States(state.Presence, after, 4*presenceBatch)
			return err
		})
		if err != nil {
			return err
		}
		for _, stored := range rows {
			var row PresenceRow // a malformed one counts as missing
			key, err := wire.ParsePublicKey(strings.TrimPrefix(stored.Name, state.Presence))
			after = stored.Name
			if err != nil || json.Unmarshal(stored.Value, &row) != nil || peers.has(key) {
				continue
			}
			if h, needed := adoptRow(row, rekey, now); needed {
				orphans[key] = h
			}
		}
		more = len(rows) > 0
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.adoptedIn != "" { // the database may have lost commits
		p.markAllUnsaved()
	}
	for key, h := range orphans {
		if _, tracked := p.hosts[key]; !tracked {
			p.put(key, h)
		}
	}
	p.adoptedIn = situation
	return nil
}

// adoptRow returns a stored host for the memory, unless it is offline and its row is right.
func adoptRow(row PresenceRow, rekey, now time.Time) (_ trackedHost, needed bool) {
	if ended := row.EndAtRekey(rekey); ended != row {
		return trackedHost{PresenceRow: ended, adopted: true, unsaved: true}, true
	}
	misdated := !row.Online && row.At.Sub(now) > OnlineWithin
	row.At = now
	return trackedHost{PresenceRow: row, adopted: true, misdated: misdated, unsaved: misdated}, row.Online || misdated
}

// presenceChange is a host whose row may have to be written.
type presenceChange struct {
	key wire.PublicKey
	trackedHost

	// compare sets these.
	ended     bool           // the key has no live enrolment
	successor wire.PublicKey // the key that it was rotated to, or zero
	row       *PresenceRow   // to store; nil to remove
	write     bool
}

func (p *Presence) listUnsaved() (list []*presenceChange) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for key, h := range p.hosts {
		if h.unsaved {
			list = append(list, &presenceChange{key: key, trackedHost: h})
		}
	}
	return list
}

// saveBatch first reads which rows differ, so that it starts no transaction if none does.
func (p *Presence) saveBatch(ctx context.Context, batch []*presenceChange, peers peerHosts) error {
	var due []*presenceChange
	err := p.env.View(ctx, func(v store.Reader) (err error) {
		due, err = compareAll(v, batch, peers)
		return err
	})
	if err == nil && len(due) > 0 {
		err = p.update(ctx, func(tx store.Tx) error { return p.writeChanges(tx, due) })
	}
	if err == nil {
		p.markSaved(batch)
	}
	return err
}

func (p *Presence) writeChanges(tx store.Tx, list []*presenceChange) (err error) {
	var peers peerHosts
	if slices.ContainsFunc(list, func(c *presenceChange) bool { return !c.Online }) {
		if peers, err = p.readPeers(tx); err != nil {
			return err
		}
	}
	if list, err = compareAll(tx, list, peers); err != nil {
		return err
	}
	for _, c := range list {
		if c.row == nil {
			err = tx.SetState(state.Presence+c.key.String(), nil)
		} else {
			err = store.SetStateJSON(tx, state.Presence+c.key.String(), c.row)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// compareAll returns the changes that require a write.
func compareAll(v store.Reader, list []*presenceChange, peers peerHosts) (due []*presenceChange, _ error) {
	rekey, err := LastRekey(v)
	if err != nil {
		return nil, err
	}
	store.PrefetchEach(v, list, func(c *presenceChange) {
		_, _ = v.Enrolment(c.key)
		_, _ = ReadPresence(v, c.key)
	})
	for _, c := range list {
		if err := c.compare(v, rekey, peers); err != nil {
			return nil, err
		}
		if c.write {
			due = append(due, c)
		}
	}
	return due, nil
}

func (c *presenceChange) compare(v store.Reader, rekey time.Time, peers peerHosts) error {
	e, errEnrolment := v.Enrolment(c.key)
	stored, errRow := ReadPresence(v, c.key)
	if err := cmp.Or(ignoreNotFound(errEnrolment), errRow); err != nil {
		return err
	}
	if c.ended = errEnrolment != nil || !e.Live(); c.ended {
		c.row, c.write = nil, !stored.At.IsZero()
		current, err := v.CurrentKey(c.key)
		if current != c.key {
			c.successor = current
		}
		return err
	}
	row, hadPulled := c.PresenceRow, stored.At.After(rekey)
	switch {
	case c.adopted && !hadPulled && !rekey.IsZero():
		row.At = rekey
	case !row.At.After(rekey): // the clock of the rekey's machine was ahead
		row.At = rekey.Add(time.Millisecond)
	}
	if stored.Online && !c.Online { // another replica may have seen a later version
		row.Version = stored.Version
	}
	c.row = &row
	switch {
	case c.misdated:
		c.write = !stored.Online && stored.At.After(row.At)
	case c.adopted: // only the process that serves a host knows more than the store
		c.write = !c.Online && stored.Online && !peers.has(c.key)
	case c.Online:
		c.write = !stored.Online || stored.Version != row.Version || !hadPulled
	default:
		isNews := stored.Online || stored.At.Before(row.At)
		c.write = isNews && !peers.has(c.key)
	}
	return nil
}

// markSaved updates the hosts of a batch that have not changed again meanwhile.
func (p *Presence) markSaved(batch []*presenceChange) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, c := range batch {
		h := p.hosts[c.key]
		saved := c.trackedHost
		saved.At = h.At // a further pull is no change
		if h != saved {
			continue
		}
		h.doubtful = false
		if _, tracked := p.hosts[c.successor]; !tracked && !c.successor.IsZero() {
			p.put(c.successor, h)
		}
		if c.ended || !h.Online {
			p.remove(c.key)
			continue
		}
		h.unsaved = false
		p.put(c.key, h)
	}
}
