package health

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/backoff"
	"github.com/agentmbx/agentmbx/relay/util/fault"
)

const (
	// CheckEvery is the interval between checks of a healthy relay.
	CheckEvery = 30 * time.Second
	// MaxAge is how long a check counts as evidence.
	MaxAge = 3 * CheckEvery

	retryEvery    = 5 * time.Second // between checks while something fails
	minPause      = time.Second     // between any two checks
	stepTimeout   = 10 * time.Second
	memoryTimeout = 2 * time.Second
	stepGrace     = 250 * time.Millisecond // for a step to return its own error after the timeout
	maxUnsaved    = 200                    // changes that wait for the store
)

// Probe tests one part of the relay by using it.
type Probe struct {
	Kind *Kind // raised if Run fails or hangs
	Run  func(context.Context) error
}

// Survey is the result of checking the relay's state.
type Survey struct {
	Found []Condition
	// Unsettled lists the kinds whose absence shows no repair yet, so that their alerts stay open.
	Unsettled []*Kind
	// EndNotes replaces Kind.Ended for the kinds that are absent, and whose check knows how they ended.
	EndNotes map[*Kind]string
	// Peers lists the conditions that other replicas report of themselves.
	Peers []Condition
	// Replicas has the IDs of the live replicas, and Self that of this process.
	Replicas []string
	Self     string

	Leader bool // this process records shared conditions and resolves stored alerts

	Ledger    Ledger    // the store's
	Baselines Baselines // to store in it
}

// Relay is what a Monitor needs from the relay. Its methods may hang.
type Relay interface {
	// ProbeStore writes and reads the store. full reports whether it refuses new mail.
	ProbeStore(ctx context.Context) (full bool, err error)
	// Survey checks the relay's state. With an error, it may still return some conditions.
	Survey(ctx context.Context) (Survey, error)
	// Save stores changes and commits update, which may be nil, in one transaction. It also
	// shows the active conditions to other replicas.
	Save(ctx context.Context, active []Condition, changes []Change, update *Update) error
	// SendDirect sends an alert without the store. It returns false if it must be called again.
	SendDirect(ctx context.Context, a store.Alert) (done bool)
	// Channels returns the names of the channels that get an alert. It does not block.
	Channels(a store.Alert) []string
	// IsStandby reports whether another replica led when the store last worked. It does not block.
	IsStandby() bool
}

// Monitor checks a relay, records the changes in its Registry and sends its alerts. No fault
// of the relay can stop it, because every step runs in its own goroutine with a time limit.
type Monitor struct {
	*Registry
	Relay  Relay
	Probes []Probe
	Memory Memory // may be nil
	// Ping, if not nil, is the heartbeat. It is called about every CheckEvery, except while
	// a condition is critical, or no channel can deliver the alert of a warning.
	Ping func(context.Context) error

	steps     sync.Map                  // the *fault.Single of each step, by name
	repairs   atomic.Int64              // how often Recheck has found the store repaired
	checkedAt atomic.Pointer[time.Time] // by the system clock; nil until Run begins
	paused    atomic.Bool               // see HeartbeatPaused

	checking           sync.Mutex // held by Check, which alone uses the fields below
	survey             Survey     // the last that succeeded
	alerter            alerter
	unsaved            []Change
	remembered         Ledger // in Memory
	probedAt, pingedAt time.Time
}

// Run checks the relay until ctx ends. The start of the relay has just shown that its parts
// work, so the probes first run after CheckEvery.
func (m *Monitor) Run(ctx context.Context) {
	m.checking.Lock()
	m.probedAt = m.now()
	m.loadDirect(ctx)
	m.checking.Unlock()
	m.checkedAt.Store(new(time.Now()))
	for {
		next := time.After(m.Check(ctx))
		if backoff.Sleep(ctx, minPause) != nil {
			return
		}
		select {
		case <-ctx.Done():
			return
		case <-m.wake:
		case <-next:
		}
	}
}

// Stalled returns the condition that Run has not finished a check for MaxAge.
func (m *Monitor) Stalled() Condition {
	at := m.checkedAt.Load()
	return ChecksStalled.If(at != nil && time.Since(*at) > MaxAge)
}

// HeartbeatPaused reports whether the last check found a problem that stops the calls of Ping.
func (m *Monitor) HeartbeatPaused() bool { return m.paused.Load() }

// Check does one round of Run, and returns the time until the next.
func (m *Monitor) Check(ctx context.Context) (pause time.Duration) {
	m.checking.Lock()
	defer m.checking.Unlock()
	if m.failing.Load() > 0 || m.isDue(m.probedAt) || m.hasNewProblem() {
		m.probedAt = m.now()
		m.runProbes(ctx)
	}
	survey, err := m.runStep(ctx, "survey", stepTimeout, m.Relay.Survey)
	if ctx.Err() != nil {
		return 0
	}
	m.Report(StatusUnreadable, "", err)
	m.setFound(survey.Found, err == nil)
	if err == nil {
		m.adoptSurvey(survey)
	}
	next := m.saveAndAlert(ctx)
	m.paused.Store(m.Ping != nil && m.alerter.stopsHeartbeat(m.readSituation()))
	if m.Ping != nil && m.isDue(m.pingedAt) && !m.paused.Load() {
		m.pingedAt = m.now()
		m.runProbe(ctx, Probe{HeartbeatURL, m.Ping})
	}
	if m.checkedAt.Load() != nil {
		m.checkedAt.Store(new(time.Now()))
	}
	pause = CheckEvery - m.now().Sub(m.probedAt)
	if m.failing.Load() > 0 {
		pause = retryEvery
	}
	if !next.IsZero() {
		pause = min(pause, next.Sub(m.now()))
	}
	return min(CheckEvery, max(minPause, pause))
}

// hasNewProblem reports whether a problem has begun since the last probes, which may find its
// cause before it alerts.
func (m *Monitor) hasNewProblem() bool {
	return slices.ContainsFunc(m.listObservations(), func(o observation) bool {
		return o.active && o.Severity != Notice && !o.began.Before(m.probedAt)
	})
}

func (m *Monitor) adoptSurvey(s Survey) {
	if s.Leader && !m.survey.Leader {
		m.relistShared()
	}
	m.alerter.adoptLedger(m.survey, s)
	m.survey = s
}

func (m *Monitor) readSituation() situation {
	own := slices.DeleteFunc(m.listObservations(), func(o observation) bool { return o.NoAlert || o.NeverAlerts })
	return situation{Survey: m.survey, own: own, now: m.now(), standby: m.Relay.IsStandby()}
}

// isDue reports whether something that was last done at the given time is due again.
func (m *Monitor) isDue(last time.Time) bool { return m.now().Sub(last).Abs() >= CheckEvery-minPause }

func (m *Monitor) runProbes(ctx context.Context) {
	var group sync.WaitGroup
	for _, p := range m.Probes {
		group.Go(func() { m.runProbe(ctx, p) })
	}
	m.probeStore(ctx)
	group.Wait()
}

func (m *Monitor) runProbe(ctx context.Context, p Probe) {
	_, err := m.runStep(ctx, p.Kind.ID, stepTimeout, func(ctx context.Context) (struct{}, error) { return struct{}{}, p.Run(ctx) })
	if ctx.Err() == nil {
		m.Report(p.Kind, "", err)
	}
}

func (m *Monitor) probeStore(ctx context.Context) {
	began, repairs := m.now(), m.repairs.Load()
	full, err := m.runStep(ctx, "probe the store", stepTimeout, m.Relay.ProbeStore)
	if ctx.Err() == nil && m.repairs.Load() == repairs { // otherwise Recheck has a newer result
		m.reportStore(began, full, err)
	}
}

// Recheck probes a failing store at once, so that its repair shows without a delay.
func (m *Monitor) Recheck(ctx context.Context) {
	if !m.Has(StoreFailing) {
		return
	}
	if _, err := m.runStep(ctx, "recheck the store", time.Second, m.Relay.ProbeStore); err == nil { // Check reports failures
		m.repairs.Add(1)
		m.Report(StoreFailing, "", nil)
	}
}

// saveAndAlert stores the changes and the alerts that are due. If stored alerts may not be
// sent, it sends them itself. It returns when more may be due, or the zero time.
func (m *Monitor) saveAndAlert(ctx context.Context) (next time.Time) {
	for _, c := range m.takeChanges() {
		responsible := m.survey.Leader || !c.Shared
		if responsible && len(m.unsaved) < maxUnsaved {
			m.unsaved = append(m.unsaved, c)
		}
	}
	m.alerter.relay, m.alerter.registry = m.Relay, m.Registry
	p := m.alerter.makePlan(m.readSituation())
	active, changes, update := m.Active(), m.unsaved, &p.stored
	ledger, _, changed := update.apply(m.alerter.stored)
	if !changed {
		update = nil
	}
	_, err := m.runStep(ctx, "save", stepTimeout, func(ctx context.Context) (struct{}, error) {
		return struct{}{}, m.Relay.Save(ctx, active, changes, update)
	})
	if ctx.Err() != nil {
		return time.Time{}
	}
	m.Report(TaskFailing, "record the relay's conditions", err)
	if err == nil {
		m.unsaved, m.alerter.stored = nil, ledger
		m.alerter.direct = m.alerter.direct.filter(func(key string) bool { return p.stored.adopt.Alerted[key].IsZero() })
	} else {
		isOpen := func(o observation) bool { return m.alerter.stored.IsOpen(o.Condition) }
		p.direct.raise = append(p.direct.raise, slices.DeleteFunc(slices.Clone(p.stored.raise), isOpen)...)
	}
	m.alerter.sendDirect(ctx, p)
	m.saveDirect(ctx)
	return p.next
}

// runStep returns an error if step panics or takes longer than timeout. A step that still
// hangs is not started again, and fails at once, so that it cannot delay every check.
func (m *Monitor) runStep[T any](ctx context.Context, name string, timeout time.Duration, step func(context.Context) (T, error)) (value T, err error) {
	errHung := fmt.Errorf("no response in %s", timeout)
	stepCtx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	single, _ := m.steps.LoadOrStore(name, new(fault.Single[T]))
	call, started := single.(*fault.Single[T]).Isolate(stepCtx, m.log.With("check", name), step)
	if !started {
		return value, errHung
	}
	waitCtx, stop := context.WithTimeoutCause(ctx, timeout, errHung) // a step must not return errHung as its own
	defer stop()
	return call.Wait(waitCtx, stepGrace)
}
