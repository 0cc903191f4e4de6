package service

import (
	"context"
	"encoding/json"
	"fmt"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"github.com/google/uuid"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/admin/service/internal/leader"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/display"
)

// maxReplicas bounds the entries that one call reads.
const maxReplicas = 1000

// Replicas implements [admin.API].
func (l *Local) Replicas(ctx context.Context) ([]admin.Replica, error) {
	if l.o.Store.IsShared() {
		return store.View(ctx, l.o.Store, l.replicas.readReplicas)
	}
	if !l.serving.Load() {
		return []admin.Replica{}, nil
	}
	self := l.replicas.describeSelf(l.now())
	self.Live, self.Leader, self.Self = true, true, true
	return []admin.Replica{self}, nil
}

// replicaSet reads and writes the store's list of replicas.
type replicaSet struct {
	o       Options
	id      string // identifies this process
	started time.Time
	serving *atomic.Bool
	elector *leader.Elector // nil unless the store is shared

	lastReport atomic.Pointer[replicaReport]
}

func newReplicaSet(o Options, st store.Store, started time.Time, serving *atomic.Bool) *replicaSet {
	rs := &replicaSet{o: o, id: uuid.NewString(), started: started, serving: serving}
	if st.IsShared() {
		rs.elector = leader.New(leader.Options{Store: st, ID: rs.id, LeaseTime: o.LeaseTime, Log: o.Log, Register: rs.putReplica, RemoveDead: rs.removeDeadReplicas})
	}
	return rs
}

func (rs *replicaSet) describeSelf(now time.Time) admin.Replica {
	return admin.Replica{ID: rs.id, Name: rs.o.ReplicaName, Version: rs.o.Version, StartedAt: store.Time(rs.started),
		LastSeen: now.UTC(), LongPolls: rs.o.Relay.LongPolls(), LockShare: rs.lockShare(), Database: rs.o.DatabaseDigest}
}

// lockShare returns this replica's LockShare. It is rounded, so that an idle replica's entry stays the same.
func (rs *replicaSet) lockShare() float64 {
	return math.Round(100*rs.o.Store.LockShare()) / 100
}

func (rs *replicaSet) putReplica(tx store.Tx) error {
	now, err := tx.Now()
	if err != nil {
		return err
	}
	value, err := json.Marshal(struct {
		admin.Replica
		Derives bool `json:"derives_challenges"` // without this, a replica of 0.12.0 issues challenges that this one rejects
	}{rs.describeSelf(now), true})
	if err != nil {
		return err
	}
	return tx.PutEntry(store.Entry{Kind: store.EntryReplica, Key: rs.id, Value: value, Expires: now.Add(rs.o.LeaseTime)})
}

// mayBeOutage reports whether a database outage could explain a peer's silence. A command has
// no renewals to judge by, so it shows the silence, and must not act on it.
func (rs *replicaSet) mayBeOutage(r store.Reader) (bool, error) {
	in, err := r.Info()
	return rs.serving.Load() && !rs.elector.SteadyIn(in.Epoch), err
}

func (rs *replicaSet) readReplicas(r store.Reader) ([]admin.Replica, error) {
	now, err := r.Now()
	if err != nil {
		return nil, err
	}
	lease, err := r.Lease()
	if err != nil {
		return nil, err
	}
	entries, err := r.Entries(store.EntryReplica, "", maxReplicas)
	list := make([]admin.Replica, len(entries))
	for i, e := range entries {
		p := &list[i]
		_ = json.Unmarshal(e.Value, p) // a malformed entry still has its ID and expiry
		p.ID, p.Self, p.Live = e.Key, e.Key == rs.id, jobs.Unexpired(e.Expires, now)
		if !p.Live && err == nil {
			p.Live, err = rs.mayBeOutage(r)
		}
		p.Leader = lease.Holder == e.Key && leader.Held(lease, now)
	}
	slices.SortStableFunc(list, func(a, b admin.Replica) int { return a.StartedAt.Compare(b.StartedAt) })
	return list, err
}

// removeDeadReplicas removes the expired entries, and records each as a crash.
func (rs *replicaSet) removeDeadReplicas(tx store.Tx) error {
	list, err := rs.readReplicas(tx)
	if err != nil {
		return err
	}
	for _, p := range list {
		if p.Live {
			continue
		}
		text := fmt.Sprintf("the replica %s that started at %s (%s) did not stop cleanly: it crashed, hung, was killed or lost the database at %s or soon after; see: agentmbx relay admin replicas",
			p.Name, display.Time(p.StartedAt), p.Version, display.Time(p.LastSeen))
		if err := recordCrash(tx, store.Time(rs.o.Now()), p.Name, text); err != nil {
			return err
		}
		if err := tx.RemoveEntry(store.EntryReplica, p.ID); err != nil {
			return err
		}
	}
	return nil
}
