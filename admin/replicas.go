package admin

import (
	"context"
	"time"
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

// Replicas implements ReplicaLister.
func (l *Local) Replicas(ctx context.Context) ([]Replica, error) {
	if !l.serves.Load() {
		return []Replica{}, nil
	}
	s, err := l.o.Relay.Status(ctx)
	return []Replica{{ID: l.id, Name: l.o.ReplicaName, Version: l.o.Version, StartedAt: s.StartedAt, LastSeen: l.now(),
		Live: true, Leader: true, Self: true, LongPolls: s.LongPolls}}, err
}
