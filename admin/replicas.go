package admin

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Values of Status.Backend.
const (
	BackendSQLite     = "sqlite"
	BackendPostgreSQL = "postgresql"
)

// ReplicaLister is implemented by a Service that can list the relay's processes.
type ReplicaLister interface {
	// Replicas lists the processes that serve the store, oldest first. A running relay on
	// SQLite lists only itself, and a stopped one lists none.
	Replicas(ctx context.Context) ([]Replica, error)
}

// Replica is a process that serves the store.
type Replica struct {
	ID        string    `json:"id"` // changes at each start
	Name      string    `json:"name"`
	Version   string    `json:"version"`
	StartedAt time.Time `json:"started_at"`
	LastSeen  time.Time `json:"last_seen"`
	// Live is false if the replica has stopped reporting. The leader soon removes it.
	Live bool `json:"live"`
	// Leader is set for the replica that runs the jobs.
	Leader bool `json:"leader"`
	// Self is set for the replica that handled this call.
	Self bool `json:"self"`
	// LongPolls is the number of open long polls at LastSeen.
	LongPolls int `json:"long_polls"`
}

// maxReplicas bounds the entries that one call reads.
const maxReplicas = 1000

// Replicas implements ReplicaLister.
func (l *Local) Replicas(ctx context.Context) (list []Replica, err error) {
	switch {
	case l.shared:
		err = l.o.Store.View(ctx, func(r store.Reader) (err error) { list, err = l.readReplicas(r.(store.SharedReader)); return err })
		return list, err
	case !l.serves.Load():
		return []Replica{}, nil
	}
	self := l.self(l.now())
	self.Live, self.Leader, self.Self = true, true, true
	return []Replica{self}, nil
}

func (l *Local) self(now time.Time) Replica {
	return Replica{ID: l.id, Name: l.o.ReplicaName, Version: l.o.Version, StartedAt: l.started.UTC().Truncate(time.Millisecond),
		LastSeen: now.UTC(), LongPolls: l.o.Relay.LongPolls()}
}

func (l *Local) putReplica(tx store.SharedTx) error {
	now, err := tx.Now()
	if err != nil {
		return err
	}
	value, err := json.Marshal(l.self(now))
	if err != nil {
		return err
	}
	return tx.PutEntry(store.Entry{Kind: store.EntryReplica, Key: l.id, Value: value, Expires: now.Add(l.o.LeaseTime)})
}

func (l *Local) readReplicas(r store.SharedReader) ([]Replica, error) {
	now, err := r.Now()
	if err != nil {
		return nil, err
	}
	lease, err := r.Lease()
	if err != nil {
		return nil, err
	}
	entries, err := r.Entries(store.EntryReplica, "", maxReplicas)
	list := make([]Replica, len(entries))
	for i, e := range entries {
		p := &list[i]
		_ = json.Unmarshal(e.Value, p) // a malformed entry still has its ID and expiry
		p.ID, p.Self, p.Live = e.Key, e.Key == l.id, jobs.Unexpired(e.Expires, now)
		p.Leader = lease.Holder == e.Key && leased(lease, now)
	}
	slices.SortStableFunc(list, func(a, b Replica) int { return a.StartedAt.Compare(b.StartedAt) })
	return list, err
}

// removeDeadReplicas removes the expired entries, with one alert for each.
func (l *Local) removeDeadReplicas(tx store.Tx, shared store.SharedTx) error {
	list, err := l.readReplicas(shared)
	if err != nil {
		return err
	}
	for _, p := range list {
		if p.Live {
			continue
		}
		text := fmt.Sprintf("the replica %s that started at %s (%s) did not stop cleanly: it crashed, hung, was killed or lost the database at %s or soon after; see: agentmbx relay admin replicas",
			p.Name, wire.FormatTime(p.StartedAt), p.Version, wire.FormatTime(p.LastSeen))
		if err := tx.AddAlert(store.Alert{At: l.now(), Kind: alertCrashed, Text: text}); err != nil {
			return err
		}
		if err := shared.RemoveEntry(store.EntryReplica, p.ID); err != nil {
			return err
		}
	}
	return nil
}

// register lists this process as a replica until unregister or Close. If that fails, it
// is retried in the background.
func (l *Local) register(ctx context.Context) error {
	defer l.startRenewing()
	if l.o.Offsite == nil && l.o.BackupSchedule != "" {
		l.o.Backups.Log.Warn("each backup stays in the folder of the replica that takes it; set MBX_BACKUP_URL to keep backups in a bucket")
	}
	return l.renew(ctx)
}

func (l *Local) unregister(ctx context.Context) error {
	l.stopRenewing()
	return l.updateShared(ctx, func(_ store.Tx, tx store.SharedTx) error {
		if err := l.releaseLease(tx); err != nil {
			return err
		}
		return tx.RemoveEntry(store.EntryReplica, l.id)
	})
}

// replicaStatus sets the replica count and leader of s, and returns the problem
// of a lasting lack of a leader.
func (l *Local) replicaStatus(r store.Reader, s *Status) (problems []string, err error) {
	if !l.shared {
		return nil, nil
	}
	shared := r.(store.SharedReader)
	list, err := l.readReplicas(shared)
	if err != nil {
		return nil, err
	}
	settled := false // a replica has had time to take the lease
	for _, p := range list {
		if p.Live {
			s.Replicas++
			settled = settled || l.now().Sub(p.StartedAt) > l.o.LeaseTime
		}
		if p.Leader {
			s.Leader = &p
		}
	}
	if s.Leader != nil || !settled {
		return nil, nil
	}
	now, err := shared.Now()
	if err != nil {
		return nil, err
	}
	lease, err := shared.Lease()
	if err != nil || now.Sub(lease.Expires) <= l.o.LeaseTime {
		return nil, err
	}
	return []string{"no replica is the leader, so backups, sweeps and alerts are not running"}, nil
}

// sharedEpoch returns the epoch of a shared store, or "" for any other. Only a shared store
// can lose commits while this process runs, and it then has a new epoch.
func (l *Local) sharedEpoch(ctx context.Context) (string, error) {
	if !l.shared {
		return "", nil
	}
	var in store.Info
	err := l.o.Store.View(ctx, func(r store.Reader) (err error) { in, err = r.Info(); return err })
	return in.Epoch, err
}

// reloadWarning returns a warning if a reload has left other replicas unchanged.
func (l *Local) reloadWarning(ctx context.Context) string {
	list, _ := l.Replicas(ctx) // the reload itself has succeeded
	if !slices.ContainsFunc(list, func(p Replica) bool { return p.Live && !p.Self }) {
		return ""
	}
	return fmt.Sprintf("only the replica %s was reloaded: reload or restart each of the others", l.o.ReplicaName)
}
