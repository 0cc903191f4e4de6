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
}

// RetryStatus describes the tasks in one mailbox that wait for a retry; see [Agent.Postpone].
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
		if s.Retries, err = listRetries(t, s.Mailboxes); err != nil {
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

func listRetries(t *hostdb.Tx, boxes []Mailbox) (list []RetryStatus, err error) {
	for _, box := range boxes {
		d, err := hostdb.DelayedIn(t, box.Name)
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
