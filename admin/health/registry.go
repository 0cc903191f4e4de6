package health

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/fault"
	"github.com/agentmbx/agentmbx/relay/wire"
)

const (
	// quietTime is how long a condition must stay away before its return counts as a new
	// episode. It keeps an intermittent fault from flooding the logs and from escaping its alert.
	quietTime = time.Minute
	maxCause  = 500 // bytes of an error's text
)

// Registry holds the conditions of one process. It is safe for concurrent use.
type Registry struct {
	log  *slog.Logger
	now  func() time.Time
	wake chan struct{} // asks the Monitor for a check

	failing atomic.Int64 // active reported conditions

	mu       sync.Mutex
	episodes map[key]*episode
	// succeeded says whether the last outcome of each operation was a success.
	succeeded map[key]bool
}

type key struct {
	kind    *Kind
	subject string
}

func (c Condition) key() key { return key{c.Kind, c.Subject} }

// episode is a condition from its beginning until it has stayed away for quietTime.
type episode struct {
	Condition
	err      error     // the last failure; nil for a condition that a check found
	began    time.Time // when this process first saw it, or when it first returned
	lastSeen time.Time // when it last failed or was found
	failures int       // how often that was
	ended    time.Time // zero while it is active
	returned bool      // it has ended and begun again

	confirmed bool // the store worked after it began, so the store did not cause it
	unlisted  bool // it is active or was active, and takeChanges has not listed that
	open      bool // takeChanges has listed its beginning, but not its end
	loggedAt  time.Time
	unlogged  int // failures since then
}

func (e *episode) isActive() bool { return e.ended.IsZero() }

// isOver reports whether the condition has stayed away for quietTime.
func (e *episode) isOver(now time.Time) bool {
	return !e.isActive() && now.Sub(e.ended).Abs() >= quietTime
}

// NewRegistry returns an empty Registry that logs when conditions begin and end.
func NewRegistry(log *slog.Logger, now func() time.Time) *Registry {
	return &Registry{log: log, now: func() time.Time { return store.Time(now()) }, wake: make(chan struct{}, 1),
		episodes: map[key]*episode{}, succeeded: map[key]bool{}}
}

// Wake makes the Monitor check the relay soon.
func (r *Registry) Wake() {
	select {
	case r.wake <- struct{}{}:
	default:
	}
}

var kindOfSource = map[fault.Source]*Kind{
	fault.Request: RequestFailing, fault.Store: StoreFailing, fault.Accept: AcceptFailing, fault.Descriptors: NoDescriptors,
	fault.TokenCheck: TokenCheckFailing, fault.Scheduler: SchedulerFailing, fault.Background: TaskFailing,
}

// Observe is a [fault.Observer].
func (r *Registry) Observe(source fault.Source, name string, err error) {
	r.Report(cmp.Or(kindOfSource[source], Unexpected), name, err)
}

// Report records the outcome of an operation. An error of any kind raises the condition, and
// nil ends it. Only an interruption, by a shutdown or a change of leader, does neither.
func (r *Registry) Report(kind *Kind, subject string, err error) {
	if err == nil {
		r.recordSuccess(key{kind, subject})
		return
	}
	err = fault.Cause(err)
	if errors.Is(err, context.Canceled) || errors.Is(err, store.ErrClosed) || errors.Is(err, store.ErrNotLeader) {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	// A database can be unavailable to one route alone, as when a table is locked. A probe that
	// does not use that table must not end the failure.
	outage := errors.Is(err, store.ErrUnavailable) && kind != RequestFailing && kind != DatabaseLogin
	storeFailed := outage || errors.Is(err, store.ErrGone)
	if kind.FollowsStore && storeFailed {
		kind, subject = StoreFailing, ""
	}
	r.succeeded[key{kind, subject}] = false
	r.raise(kind.Because(subject, wire.TruncateUTF16(strings.ReplaceAll(err.Error(), "\n", "; "), maxCause)), err)
	if e := r.episodes[key{kind: StoreFailing}]; e != nil && e.isActive() && kind.FollowsStore {
		r.blameStore(r.episodes[key{kind, subject}])
	}
}

// blameStore ends a reported condition without recording it, unless it began while the
// store worked. The caller holds r.mu.
func (r *Registry) blameStore(e *episode) {
	if !e.confirmed {
		e.ended, e.unlisted, e.lastSeen, e.failures = r.now(), false, e.began, 0
		r.countFailing(e, -1)
	}
}

// raise begins or continues a condition. The caller holds r.mu.
func (r *Registry) raise(c Condition, err error) {
	now, e := r.now(), r.episodes[c.key()]
	begins := e == nil || !e.isActive()
	finished := e != nil && e.isOver(now) && !e.open
	if e == nil || finished {
		e = &episode{Condition: Condition{Since: cmp.Or(c.Since, now)}, began: now}
		r.episodes[c.key()] = e
	} else if begins && !e.returned {
		// Two failures with a success between them are no outage. Only a fault that keeps
		// returning counts the time between its failures.
		e.returned, e.began, e.failures = true, now, 0
	}
	c.Since = e.Since
	if begins {
		e.ended, e.unlisted, e.confirmed, e.err = time.Time{}, true, false, err
		r.countFailing(e, 1)
		r.Wake()
	}
	e.Condition, e.lastSeen = c, now
	e.failures++
	if e.err != nil {
		e.err = cmp.Or(err, e.err)
	}
	e.unlogged++
	switch {
	case e.loggedAt.IsZero():
		r.logCondition(e, "condition began")
	case err != nil && now.Sub(e.loggedAt).Abs() >= quietTime:
		r.logCondition(e, "condition continues", "failures", e.unlogged)
	}
}

func (r *Registry) countFailing(e *episode, n int64) {
	if e.err != nil {
		r.failing.Add(n)
	}
}

var logLevels = map[Severity]slog.Level{Critical: slog.LevelError, Warning: slog.LevelWarn, Notice: slog.LevelInfo}

func (r *Registry) logCondition(e *episode, message string, more ...any) {
	e.loggedAt, e.unlogged = r.now(), 0
	r.log.Log(context.Background(), logLevels[e.Severity], message, append([]any{"condition", e.ID, "cause", e.Cause, "next", e.Next}, more...)...)
}

// end ends e, which may be nil. The caller holds r.mu.
func (r *Registry) end(e *episode) {
	if e != nil && e.isActive() {
		e.ended = r.now()
		r.countFailing(e, -1)
		r.Wake()
	}
}

// reportStore records the result of writing and reading the store in a check that began at
// the given time. If that failed, or found the disk full, the failures that the store
// explains end, so that they do not outlast the repair. The others stay until their own
// operations succeed.
func (r *Registry) reportStore(began time.Time, full bool, err error) {
	r.Report(StoreFailing, "", err)
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, e := range r.episodes {
		if e.err == nil || !e.FollowsStore || !e.isActive() {
			continue
		}
		causedByFullDisk := full && errors.Is(e.err, store.ErrFull)
		if err != nil || causedByFullDisk {
			r.blameStore(e)
		} else if !e.lastSeen.After(began) && !errors.Is(e.err, store.ErrFull) {
			e.confirmed = true
		}
	}
}

// setFound records the conditions that checks have found. If the list is complete, the
// earlier ones that it lacks end.
func (r *Registry) setFound(list []Condition, complete bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for k, e := range r.episodes {
		if complete && e.err == nil && !slices.ContainsFunc(list, func(c Condition) bool { return c.key() == k }) {
			r.end(e)
		}
	}
	for _, c := range list {
		r.raise(c, nil)
	}
}

// With returns the conditions that checks have just found, with their start times, followed
// by the reported ones. It wakes the Monitor if that has not found the same.
func (r *Registry) With(found []Condition) []Condition {
	known := r.listActive(func(e *episode) bool { return e.err == nil })
	changed := len(known) != len(found)
	list := slices.Clone(found)
	for i, c := range list {
		if at := slices.IndexFunc(known, func(k Condition) bool { return k.key() == c.key() }); at >= 0 {
			list[i].Since = known[at].Since
		} else {
			list[i].Since, changed = cmp.Or(c.Since, r.now()), true
		}
	}
	if changed {
		r.Wake()
	}
	return append(list, r.Reported()...)
}

// Reported returns the active conditions that operations have reported.
func (r *Registry) Reported() []Condition {
	return r.listActive(func(e *episode) bool { return e.err != nil })
}

// Active returns all conditions that are known without a new check.
func (r *Registry) Active() []Condition {
	return r.listActive(func(*episode) bool { return true })
}

func (r *Registry) listActive(include func(*episode) bool) (list []Condition) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, e := range r.sorted() {
		if e.isActive() && include(e) {
			list = append(list, e.Condition)
		}
	}
	return list
}

// EndAll ends the reported conditions of some kinds, whose operations this process no longer runs.
// That is no success, so their alerts stay open.
func (r *Registry) EndAll(list ...*Kind) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, e := range r.episodes {
		if e.err != nil && slices.Contains(list, e.Kind) {
			r.end(e)
		}
	}
}

// Has reports whether a condition without a subject is active.
func (r *Registry) Has(kind *Kind) bool { return r.has(key{kind: kind}) }

// WakeIfChanged wakes the Monitor if c has begun or ended since its last check.
func (r *Registry) WakeIfChanged(c Condition) {
	if c.Active() != r.has(c.key()) {
		r.Wake()
	}
}

// IsNewProblem reports whether c makes the relay unhealthy and is not active yet.
func (r *Registry) IsNewProblem(c Condition) bool { return c.Severity != Notice && !r.has(c.key()) }

func (r *Registry) has(k key) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	e := r.episodes[k]
	return e != nil && e.isActive()
}

// sorted returns the episodes in the order of their declarations. The caller holds r.mu.
func (r *Registry) sorted() []*episode {
	return slices.SortedFunc(maps.Values(r.episodes), func(a, b *episode) int {
		return cmp.Or(slices.Index(kinds, a.Kind)-slices.Index(kinds, b.Kind), strings.Compare(a.Subject, b.Subject))
	})
}

// Change is the beginning or the end of a condition.
type Change struct {
	Condition
	Ended time.Time // when the condition ended, or zero if this change reports that it began
}

// takeChanges returns the changes since its last call, and forgets the episodes that are
// over. It lists the end of a condition that has returned only after quietTime.
func (r *Registry) takeChanges() (list []Change) {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := r.now()
	for _, e := range r.sorted() {
		if e.err != nil && e.Expires > 0 && now.Sub(e.lastSeen) >= e.Expires {
			r.end(e)
		}
		if e.unlisted && !e.open {
			list, e.open = append(list, Change{Condition: e.Condition}), true
		}
		e.unlisted = false
		over := e.isOver(now)
		endIsFinal := over || !e.returned
		if e.open && !e.isActive() && endIsFinal {
			list, e.open = append(list, Change{e.Condition, e.ended}), false
			r.log.Info("condition ended", "condition", e.ID, "subject", e.Subject, "lasted", e.ended.Sub(e.Since).Round(time.Second).String())
		}
		if over {
			delete(r.episodes, e.key())
		}
	}
	return list
}

// relistShared makes takeChanges list the beginnings of the active shared conditions again,
// for a process that has become the leader and now records them.
func (r *Registry) relistShared() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, e := range r.episodes {
		if e.Shared && e.isActive() {
			e.open, e.unlisted = false, true
		}
	}
}

// observation is a copy of an episode, which may have ended less than quietTime ago.
type observation struct {
	Condition
	active, reported bool
	began, lastSeen  time.Time
	failures         int
}

func (r *Registry) listObservations() (list []observation) {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := r.now()
	for _, e := range r.sorted() {
		if e.began.After(now) { // the clock was set back
			e.began, e.lastSeen = now, now
		}
		list = append(list, observation{e.Condition, e.isActive(), e.err != nil, e.began, e.lastSeen, e.failures})
	}
	return list
}
