package health

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/agentmbx/agentmbx/relay/backoff"
	"github.com/agentmbx/agentmbx/relay/fault"
	"github.com/agentmbx/agentmbx/relay/store"
)

const (
	// CheckEvery is the interval between checks of a healthy relay.
	CheckEvery = 30 * time.Second
	// MaxAge is how long a check counts as evidence.
	MaxAge = 3 * CheckEvery

	retryEvery  = 5 * time.Second // between checks while something fails or is about to alert
	minPause    = time.Second     // between any two checks
	stepTimeout = 10 * time.Second
	stepGrace   = 250 * time.Millisecond // for a step to return its own error after the timeout
	maxUnsaved  = 200                    // changes that wait for the store
)

// Probe tests one part of the relay by using it.
type Probe struct {
	Kind *Kind // raised if Run fails or hangs
	Run  func(context.Context) error
}

// Survey is the result of checking the relay's state.
type Survey struct {
	Found        []Condition
	Leader       bool // this process records shared conditions
	PeersHealthy bool // no other replica reports a problem
}

// Relay is what a Monitor needs from the relay. Its methods may hang.
type Relay interface {
	// ProbeStore writes and reads the store. full reports whether it refuses new mail.
	ProbeStore(ctx context.Context) (full bool, err error)
	// Survey checks the relay's state.
	Survey(ctx context.Context) (Survey, error)
	// Save stores changes and alerts in one transaction, and shows the active conditions to
	// other replicas.
	Save(ctx context.Context, active []Condition, changes []Change, alerts []store.Alert) error
	// SendDirect sends an alert without the store. It returns false if it must be called again.
	SendDirect(ctx context.Context, a store.Alert) (done bool)
}

// Monitor checks a relay, records the changes in its Registry and sends its alerts. No fault
// of the relay can stop it, because every step runs in its own goroutine with a time limit.
type Monitor struct {
	*Registry
	Relay  Relay
	Probes []Probe
	// Ping, if not nil, is called about every CheckEvery while the relay is healthy.
	Ping func(context.Context) error

	steps     sync.Map                  // the *fault.Single of each step, by name
	repairs   atomic.Int64              // how often Recheck has found the store repaired
	checkedAt atomic.Pointer[time.Time] // by the system clock; nil until Run begins

	// Only Check uses these.
	leader             bool
	unsaved            []Change
	probedAt, pingedAt time.Time
}

// Run checks the relay until ctx ends. The start of the relay has just shown that its parts
// work, so the probes first run after CheckEvery.
func (m *Monitor) Run(ctx context.Context) {
	m.probedAt = m.now()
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

// Check does one round of Run, and returns the time until the next. Calls must not overlap.
func (m *Monitor) Check(ctx context.Context) (pause time.Duration) {
	if m.failing.Load() > 0 || m.isDue(m.probedAt) {
		m.probedAt = m.now()
		m.runProbes(ctx)
	}
	survey, err := runStep(ctx, m, "survey", stepTimeout, m.Relay.Survey)
	if ctx.Err() != nil {
		return 0
	}
	if m.Report(StatusUnreadable, "", err); err == nil {
		if survey.Leader && !m.leader {
			m.relistShared()
		}
		m.leader = survey.Leader
		m.setFound(survey.Found)
	}
	waiting := m.saveAndAlert(ctx)
	healthy := !slices.ContainsFunc(m.Active(), func(c Condition) bool { return c.Severity != Notice && c.Kind != HeartbeatURL })
	if healthy && survey.PeersHealthy && m.Ping != nil && m.isDue(m.pingedAt) {
		m.pingedAt = m.now()
		m.runProbe(ctx, Probe{HeartbeatURL, m.Ping})
	}
	if m.checkedAt.Load() != nil {
		m.checkedAt.Store(new(time.Now()))
	}
	if waiting || m.failing.Load() > 0 {
		return retryEvery
	}
	return min(CheckEvery, max(minPause, CheckEvery-m.now().Sub(m.probedAt)))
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
	_, err := runStep(ctx, m, p.Kind.ID, stepTimeout, func(ctx context.Context) (struct{}, error) { return struct{}{}, p.Run(ctx) })
	if ctx.Err() == nil {
		m.Report(p.Kind, "", err)
	}
}

func (m *Monitor) probeStore(ctx context.Context) {
	began, repairs := m.now(), m.repairs.Load()
	full, err := runStep(ctx, m, "probe the store", stepTimeout, m.Relay.ProbeStore)
	if ctx.Err() == nil && m.repairs.Load() == repairs { // otherwise Recheck has a newer result
		m.reportStore(began, full, err)
	}
}

// Recheck probes a failing store at once, so that its repair shows without a delay.
func (m *Monitor) Recheck(ctx context.Context) {
	if !m.Has(StoreFailing) {
		return
	}
	if _, err := runStep(ctx, m, "recheck the store", time.Second, m.Relay.ProbeStore); err == nil { // Check reports failures
		m.repairs.Add(1)
		m.Report(StoreFailing, "", nil)
	}
}

// saveAndAlert stores the changes and the alerts that are due. If stored alerts may not be
// sent, it sends them itself. It reports whether some of that work is left for later.
func (m *Monitor) saveAndAlert(ctx context.Context) (waiting bool) {
	for _, c := range m.takeChanges() {
		responsible := m.leader || !c.Shared
		if responsible && len(m.unsaved) < maxUnsaved {
			m.unsaved = append(m.unsaved, c)
		}
	}
	active := m.Active()
	direct := slices.ContainsFunc(active, func(c Condition) bool { return c.BlocksAlerts })
	due, waiting := m.dueAlerts()
	due = slices.DeleteFunc(due, func(c dueAlert) bool { return !m.mustAlert(c.Condition, direct) })
	var alerts []store.Alert
	if !direct {
		for _, c := range due {
			alerts = append(alerts, c.alert())
		}
	}
	changes := m.unsaved
	_, err := runStep(ctx, m, "save", stepTimeout, func(ctx context.Context) (struct{}, error) {
		return struct{}{}, m.Relay.Save(ctx, active, changes, alerts)
	})
	if ctx.Err() != nil {
		return false
	}
	if m.Report(TaskFailing, "record the relay's conditions", err); err == nil {
		m.unsaved = nil
	}
	stored := !direct && err == nil
	for _, c := range due {
		if stored || m.Relay.SendDirect(ctx, c.alert()) {
			m.markAlerted(c.Condition)
		} else {
			waiting = true
		}
	}
	return waiting
}

// mustAlert reports whether this Monitor is responsible for the alert of c. direct means
// that stored alerts may not be sent.
func (m *Monitor) mustAlert(c Condition, direct bool) bool {
	switch {
	case c.Shared && !m.leader:
		return false
	case c.OwnAlert && !m.leader: // only the leader runs the check that would alert
		return true
	case c.OwnAlert: // that check uses the store
		return direct && c.FollowsStore && c.Severity == Critical
	}
	return !c.FollowsStore || !m.Has(StoreFailing)
}

func (c dueAlert) alert() store.Alert {
	subject := c.Subject
	if c.Kind != ChannelFailing { // the dispatcher reads that subject as the channel's name
		subject = strings.TrimSpace(c.ID + " " + c.Subject)
	}
	return store.Alert{At: c.at, Kind: c.Alert, Subject: subject, Text: c.Message()}
}

// runStep returns an error if step panics or takes longer than timeout. A step that still
// hangs is not started again, and fails at once, so that it cannot delay every check.
func runStep[T any](ctx context.Context, m *Monitor, name string, timeout time.Duration, step func(context.Context) (T, error)) (value T, err error) {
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
