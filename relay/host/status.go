package host

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/doctor"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
)

// Status summarises a host from its files alone. Unlike Doctor, it tests nothing.
type Status struct {
	Host        string       `json:"host"`
	Fingerprint string       `json:"fingerprint"`
	DaemonRuns  bool         `json:"daemon_runs"`
	Relay       *RelayStatus `json:"relay"` // nil if none is set
	Peers       []Peer       `json:"peers"`
	Mailboxes   []Mailbox    `json:"mailboxes"`
	Queued      int64        `json:"queued"`      // sent mail that is still here, counted for each destination host
	AtRelay     int64        `json:"at_relay"`    // sent mail that is at the relay and not confirmed yet
	Quarantined int64        `json:"quarantined"` // items from the relay that could not be accepted
	Warnings    []string     `json:"warnings"`    // known problems, each with the next step

	Retries []RetryStatus `json:"retries,omitempty"`

	// These require Options.WorkerLocks.
	DeadLeases     []RetryStatus   `json:"dead_leases,omitempty"` // the tasks that wait for the end of a dead worker's lease
	MissingWorkers []MissingWorker `json:"missing_workers,omitempty"`
}

type (
	// WorkerLock is the lock file of a worker that is running, or that has died.
	WorkerLock = doctor.WorkerLock
	// MissingWorker is a mailbox that has had a worker, and now has open tasks and no worker.
	MissingWorker = doctor.MissingWorker
)

// RetryStatus describes the tasks in one mailbox that wait to be offered again, as after [Agent.Postpone].
type RetryStatus struct {
	Mailbox string    `json:"mailbox"`
	Tasks   int64     `json:"tasks"`
	NextID  string    `json:"next_id"` // the task that is due first
	NextAt  time.Time `json:"next_at"`
}

// RelayStatus is the result of a daemon's last contact with its relay.
type RelayStatus struct {
	URL      string    `json:"url"`
	State    string    `json:"state,omitempty"`    // empty before the first contact, and while no daemon runs
	SyncedAt time.Time `json:"synced_at,omitzero"` // the last successful contact
}

// Status returns the host's status, with only the view's mailboxes.
func (v View) Status(ctx context.Context) (Status, error) {
	h := v.host
	daemon, err := h.DaemonStatus(ctx)
	if err != nil {
		return Status{}, err
	}
	s := Status{Host: h.Name(), Fingerprint: h.Key().Fingerprint(), DaemonRuns: daemon.Runs, Warnings: daemon.MailProblems()}
	if s.Peers, err = h.Peers(ctx); err != nil {
		return Status{}, err
	}
	distrusted, err := h.db.ReadValue(ctx, listDistrusted)
	if err != nil {
		return Status{}, err
	}
	s.Warnings = append(s.Warnings, distrusted...)
	if s.Mailboxes, err = h.Mailboxes(ctx); err != nil {
		return Status{}, err
	}
	s.Mailboxes = slices.DeleteFunc(s.Mailboxes, func(b Mailbox) bool { return !v.includes(b.Name) })
	err = h.db.Read(ctx, func(t *hostdb.Tx) (err error) {
		if s.Queued, s.AtRelay, err = hostdb.CountOnItsWay(t); err != nil {
			return err
		}
		if s.Quarantined, _, err = hostdb.QuarantineSize(t); err != nil {
			return err
		}
		if s.Retries, err = listRetries(t, s.Mailboxes, hostdb.DelayedIn); err != nil {
			return err
		}
		if err := v.addWorkerProblems(t, &s); err != nil {
			return err
		}
		if s.Relay, err = h.relayStatus(t, daemon.Runs); s.Relay == nil {
			return err
		}
		move, err := hostdb.LoadMove(t)
		if problem, fix := doctor.DescribeMove(move, s.Relay.URL, daemon.Runs); problem != "" {
			s.Warnings = append(s.Warnings, problem+"; "+fix)
		}
		return err
	})
	return s, err
}

// listDistrusted returns a warning for each host that is paused, and for each other peer that the relay has revoked.
func listDistrusted(t *hostdb.Tx) (warnings []string, err error) {
	paused, errPaused := hostdb.PausedHosts(t)
	peers, errPeers := hostdb.AllPeers(t)
	for _, k := range paused {
		warnings = append(warnings, describePaused(k))
	}
	for _, p := range peers {
		if p.Revoked && !p.Paused {
			warnings = append(warnings, describeRevoked(p.Name))
		}
	}
	return warnings, errors.Join(errPaused, errPeers)
}

// addWorkerProblems adds the missing workers and the dead workers' leases to s. The caller must have read
// from t already: a worker locks its file before it takes a lease, so none in t is then mistaken for dead.
func (v View) addWorkerProblems(t *hostdb.Tx, s *Status) error {
	if v.host.opts.WorkerLocks == nil {
		return nil
	}
	locks, err := v.host.opts.WorkerLocks()
	if err != nil {
		s.Warnings = append(s.Warnings, "cannot check for missing workers: "+err.Error())
		return nil
	}
	missing, err := doctor.FindMissingWorkers(t, locks)
	if err != nil {
		return err
	}
	s.MissingWorkers = slices.DeleteFunc(missing, func(m MissingWorker) bool { return !v.includes(m.Mailbox) })
	for _, m := range s.MissingWorkers {
		problem, fix := m.Describe()
		s.Warnings = append(s.Warnings, problem+"; "+fix)
	}
	var running []string
	for _, l := range locks {
		if l.Held {
			running = append(running, l.ID)
		}
	}
	s.DeadLeases, err = listRetries(t, s.Mailboxes, func(t *hostdb.Tx, mailbox string) (hostdb.Delayed, error) {
		return hostdb.LeasedToOthers(t, mailbox, running)
	})
	return err
}

func listRetries(t *hostdb.Tx, boxes []Mailbox, findDelayed func(*hostdb.Tx, string) (hostdb.Delayed, error)) (list []RetryStatus, err error) {
	for _, box := range boxes {
		d, err := findDelayed(t, box.Name)
		if err != nil {
			return nil, err
		}
		if d.Count > 0 {
			list = append(list, RetryStatus{Mailbox: box.Name, Tasks: d.Count, NextID: d.First, NextAt: time.UnixMilli(d.Until).UTC()})
		}
	}
	return list, nil
}

// currentRelay returns the relay that a running daemon uses, or else the one that is set.
func (h *Host) currentRelay(t *hostdb.Tx, daemonRuns bool) (*hostdb.Relay, error) {
	r, err := hostdb.RelayInUse(t) // a daemon may have its own MBX_RELAY_URL
	if err != nil {
		return nil, err
	}
	if !daemonRuns || r.URL == "" {
		return hostdb.LoadRelay(t, h.relayURL())
	}
	return r, nil
}

// accountStatus returns [DaemonStatus.Account].
func (h *Host) accountStatus(t *hostdb.Tx, daemonRuns bool) (string, error) {
	r, err := h.currentRelay(t, daemonRuns)
	if err != nil {
		return "", err
	}
	session, err := hostdb.LoadSession(t, r.URL)
	if err != nil {
		return "", err
	}
	warning, err := h.accountWarning(t, r.URL, doctor.CurrentCause(t, h.opts.Home, r, session))
	if warning == "" {
		return "", err
	}
	return "mail through the relay is delayed, because " + warning, err
}

func (h *Host) relayStatus(t *hostdb.Tx, daemonRuns bool) (*RelayStatus, error) {
	r, err := h.currentRelay(t, daemonRuns)
	if err != nil || r.URL == "" {
		return nil, err
	}
	s := &RelayStatus{URL: r.URL}
	if daemonRuns {
		s.State = r.State
	}
	if r.OKAt != 0 {
		s.SyncedAt = time.UnixMilli(r.OKAt).UTC()
	}
	return s, nil
}

// DaemonStatus is [Host.DaemonStatus].
func (v View) DaemonStatus(ctx context.Context) (DaemonStatus, error) {
	return v.host.DaemonStatus(ctx)
}
