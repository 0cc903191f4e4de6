package relay

import (
	"cmp"
	"context"
	"time"

	"github.com/agentmbx/agentmbx/relay/internal/telemetry"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Presence says whether a live host collects its mail, and which program it runs.
type Presence struct {
	// State is "" for a host that is not live, and on a relay of 0.12.0.
	State string `json:"presence,omitempty"`
	// OfflineSince is about when an offline host last pulled, or else when it enrolled.
	OfflineSince time.Time `json:"offline_since,omitzero"`
	// Version is what the host stated in its last pull, or VersionOlder or VersionUnknown.
	Version string `json:"version,omitempty"`
}

// Values of Presence.State. A host is online for five minutes after a pull, and for as long after an outage
// of the relay if it was online before. Its presence is unknown while the relay is stopped, and while it may
// yet make the first pull that is recorded.
const (
	Online          = "online"
	Offline         = "offline"
	PresenceUnknown = "unknown"
)

// Values of Presence.Version for a host that states none.
const (
	VersionOlder   = "0.12.0 or older"
	VersionUnknown = "unknown"
)

// PresenceReader reads the presence of hosts in one transaction.
type PresenceReader struct {
	r       *Relay
	v       store.Reader
	now     time.Time
	summary telemetry.PresenceSummary
	rekey   *time.Time // see readRekey
	stopped bool       // no running relay keeps the rows current
}

// NewPresenceReader returns a reader that is valid for as long as v.
func (r *Control) NewPresenceReader(v store.Reader) (*PresenceReader, error) {
	summary, stored, err := r.presence.ReadSummary(v)
	p := &PresenceReader{r: r.Relay, v: v, now: r.now(), summary: summary, stopped: r.detached}
	if err != nil || !r.detached || !r.Shared() {
		return p, err
	}
	in, errInfo := v.Info()
	now, errNow := r.databaseTime(v)
	p.stopped = !stored || now.Sub(in.Heartbeat) > maxHeartbeatGap
	return p, cmp.Or(errInfo, errNow)
}

// CountOnline returns the number of hosts that are online, unless the relay is stopped. It takes constant time.
func (p *PresenceReader) CountOnline() (n int64, known bool) {
	stored := p.summary.Online
	if !p.r.detached && p.summary.PulledKey != p.r.pub.Fingerprint() { // it is from before a rekey
		stored = 0
	}
	return p.r.presence.CountOnline(stored), !p.stopped
}

// IsSettled reports whether hosts have had five minutes to return since this process's start or last outage.
func (p *PresenceReader) IsSettled() bool { return !p.r.detached && p.r.presence.IsSettled(p.now) }

// Presence returns the presence of a host.
func (p *PresenceReader) Presence(e store.Enrolment) (_ Presence, err error) {
	if !e.Live() || e.EnrolledAt.IsZero() {
		return Presence{}, nil
	}
	row, known := p.r.presence.Recent(e.Key)
	if !known {
		if row, err = p.readRow(e.Key); err != nil {
			return Presence{}, err
		}
	}
	isOutdated := row.At.Before(p.summary.Since) && !p.summary.Since.After(p.now) // unless the clock was set back
	switch {
	case row.At.IsZero():
		return p.estimatePresence(e, VersionUnknown)
	case !row.Online && isOutdated:
		return p.estimatePresence(e, row.Version)
	case !row.Online:
		return Presence{Offline, earlierOf(row.At, p.now), row.Version}, nil
	case p.stopped:
		return Presence{State: PresenceUnknown, Version: row.Version}, nil
	}
	return Presence{State: Online, Version: row.Version}, nil
}

// readRow returns a host's stored row. No host stays online through a rekey, because each refuses the new key at first.
func (p *PresenceReader) readRow(key wire.PublicKey) (telemetry.PresenceRow, error) {
	row, err := telemetry.ReadPresence(p.v, key)
	if err != nil || !row.Online {
		return row, err
	}
	rekey, err := p.readRekey()
	return row.EndAtRekey(rekey), err
}

// readRekey returns the time of the last rekey. It keeps no error, because a prefetch fails at first.
func (p *PresenceReader) readRekey() (time.Time, error) {
	if p.rekey != nil {
		return *p.rekey, nil
	}
	at, err := telemetry.LastRekey(p.v)
	if err == nil {
		p.rekey = &at
	}
	return at, err
}

// estimatePresence describes a host whose last pull may not be recorded, because 0.12.0 has served it, or
// that has never pulled.
func (p *PresenceReader) estimatePresence(e store.Enrolment, version string) (Presence, error) {
	seen, err := p.r.LastSeen(p.v, e.Key)
	since := earlierOf(seen, p.summary.Since) // a later request was no pull
	if e.EnrolledAt.After(since) {
		since = e.EnrolledAt
	}
	wasActive := since.Add(telemetry.SeenEvery + telemetry.OnlineWithin).After(p.summary.Since)
	mayReturn := wasActive && !p.summary.Complete && !p.IsSettled()
	if mayReturn || p.now.Sub(since) < telemetry.OnlineWithin {
		return Presence{State: PresenceUnknown, Version: version}, err
	}
	return Presence{Offline, since, version}, err
}

// LastRekey returns when the relay's key was last changed. It returns zero if it never was, or if
// hosts may have pulled since then from a release that did not record that.
func (p *PresenceReader) LastRekey() (time.Time, error) {
	at, err := p.readRekey()
	if at.Before(p.summary.Since) {
		return time.Time{}, err
	}
	return at, err
}

// IsKeyInUse reports whether any host has pulled since the relay got the key with the given fingerprint.
func (p *PresenceReader) IsKeyInUse(fingerprint string) bool {
	return p.summary.PulledKey == fingerprint || p.r.presence.AnyPulled()
}

// IsUnconfirmed reports whether a live host enrolled before the rekey at the given time, and has not pulled since.
// That excludes jobs, which have no owner to confirm a key.
func (p *PresenceReader) IsUnconfirmed(e store.Enrolment, rekey time.Time) (bool, error) {
	if !e.Live() || e.IsJob() || !e.EnrolledAt.Before(rekey) || p.r.presence.HasPulled(e.Key) { // no process outlives a rekey
		return false, nil
	}
	row, err := telemetry.ReadPresence(p.v, e.Key)
	return !row.At.After(rekey), err
}

// ExcuseHosts keeps the online hosts online for the next five minutes. Call it regularly while they may be
// unable to reach the relay, or may pull from a replica that does not record it.
func (r *Control) ExcuseHosts() { r.presence.Excuse(r.now()) }

// startPresence must precede the first heartbeat, which hides which release last served the store, and when.
func (r *Relay) startPresence(v store.Reader, in store.Info) error {
	lastServed, errServed := store.LastServed(v, in)
	u, errUptime := store.StateJSON[uptime](v, state.Uptime)
	r.presence.SetLastServed(lastServed, u.HasPresence)
	return cmp.Or(errServed, errUptime)
}

// savePresence follows a heartbeat.
func (r *Relay) savePresence(ctx context.Context) error {
	beat := r.uptime.lastCursor()
	if !beat.servesHosts {
		r.presence.Excuse(r.now())
	}
	return r.presence.Save(ctx, beat.epoch, r.now())
}

// removeHostState removes the state rows that end with a host's enrolment.
func (tx *txn) removeHostState(key wire.PublicKey) error {
	errLegacy := tx.SetState(state.LegacyHost+key.String(), nil)
	errPresence := tx.SetState(state.Presence+key.String(), nil)
	return cmp.Or(errLegacy, errPresence)
}

// moveHostState gives a rotated host's state rows to its new key. If that key has already pulled, it keeps its own presence.
func (tx *txn) moveHostState(from, to wire.PublicKey) error {
	var legacy, presence, own []byte
	read := func() error {
		var errs [3]error
		legacy, errs[0] = store.State(tx, state.LegacyHost+from.String())
		presence, errs[1] = store.State(tx, state.Presence+from.String())
		own, errs[2] = store.State(tx, state.Presence+to.String())
		return cmp.Or(errs[:]...)
	}
	tx.Prefetch(func() { _ = read() })
	if err := read(); err != nil || len(legacy)+len(presence) == 0 {
		return err
	}
	var errLegacy, errPresence error
	if legacy != nil {
		errLegacy = tx.SetState(state.LegacyHost+to.String(), legacy)
	}
	if own == nil {
		errPresence = tx.SetState(state.Presence+to.String(), presence)
	}
	return cmp.Or(errLegacy, errPresence, tx.removeHostState(from))
}
