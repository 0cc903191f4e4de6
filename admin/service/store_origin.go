package service

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/health"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/util/backoff"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/fault"
)

// A replica without backups cannot distinguish an emptied database from a new one, and creates a
// store. So each replica compares the store with what it knows of earlier ones, and records a
// mismatch in the store, where it stops them all.

// StoreTrace shows that a store with the relay's key existed at some time.
type StoreTrace struct {
	What  string // such as "the backup PATH"
	At    time.Time
	Epoch string // of that store
}

// BackupTraces returns the traces of the relay's own backups in list.
func BackupTraces(list []backup.Entry) (traces []StoreTrace) {
	for _, e := range list {
		if e.Ours {
			traces = append(traces, StoreTrace{"the backup " + e.Path, e.Receipt.At, e.Receipt.Epoch})
		}
	}
	return traces
}

// establishedAge is the age at which a store of an earlier release counts as accepted.
const establishedAge = time.Hour

// storeOrigin records whether a store has replaced an earlier one. Its JSON is a stored format.
type storeOrigin struct {
	// Created identifies the store in Unix milliseconds, because a restore copies the state
	// rows of the store that it replaces.
	Created  int64  `json:"created"`
	Accepted bool   `json:"accepted,omitempty"` // earlier stores no longer matter
	Evidence string `json:"evidence,omitempty"` // of an earlier store; "" once it is accepted
}

// malformedOrigin is the evidence that takes the place of a record that cannot be decoded.
const malformedOrigin = "this is assumed because the state row " + state.StoreOrigin + " is malformed, which a restore does not repair"

// readOrigin returns the zero value if the store has no record of its own. A malformed record may
// have held evidence, so it refuses hosts until the operator accepts the store.
func readOrigin(r store.Reader, created time.Time) (storeOrigin, error) {
	value, err := store.State(r, state.StoreOrigin)
	if err != nil || value == nil {
		return storeOrigin{}, err
	}
	var o storeOrigin
	switch decoded := json.Unmarshal(value, &o) == nil; {
	case decoded && o.Created == created.UnixMilli():
		return o, nil
	case decoded && o.Created != 0: // the record of another store
		return storeOrigin{}, nil
	}
	return storeOrigin{Created: created.UnixMilli(), Evidence: malformedOrigin}, nil
}

func (o storeOrigin) condition() health.Condition {
	if o.Evidence == "" {
		return health.StoreReplaced.If(false)
	}
	c := health.StoreReplaced.Because("", o.Evidence)
	c.Since = time.UnixMilli(o.Created).UTC()
	return c
}

// originCheck is what this process remembers between calls of syncOrigin.
type originCheck struct {
	mu     sync.Mutex
	served []StoreTrace // the stores that it has seen, in order
}

// followOrigin repeats syncOrigin on a shared store until ctx ends.
func (l *Local) followOrigin(ctx context.Context) {
	var watch store.Watch
	for l.o.Store.IsShared() && backoff.Sleep(ctx, time.Second) == nil {
		if watch.Due(l.o.Store, time.Now()) && !l.syncOrigin(ctx) {
			watch = store.Watch{}
		}
	}
}

// syncOrigin updates the store's record, and makes the relay follow it. It only reports a failure.
func (l *Local) syncOrigin(ctx context.Context) (succeeded bool) {
	l.origin.mu.Lock()
	defer l.origin.mu.Unlock()
	err := l.updateOrigin(ctx)
	if ctx.Err() == nil && !errors.Is(err, store.ErrUnavailable) {
		fault.Task(l.log, "check whether the store was replaced", err)
	}
	return err == nil
}

func (l *Local) updateOrigin(ctx context.Context) error {
	traces := slices.Concat(BackupTraces(l.backups.FolderStatus(ctx, false).Backups), l.parts.StoreTraces, l.origin.served)
	var in store.Info
	var was, next storeOrigin
	plan := func(r store.Reader) (err error) {
		if in, err = r.Info(); err != nil {
			return err
		}
		if was, err = readOrigin(r, in.CreatedAt); err == nil {
			next, err = l.planOrigin(r, in, was, traces)
		}
		return err
	}
	if err := l.o.Store.View(ctx, plan); err != nil {
		return err
	}
	var err error
	if next != was {
		l.o.Relay.PinStore(in.CreatedAt, next.Evidence != "") // even if the write fails
		err = l.o.Store.Update(ctx, func(tx store.Tx) error {
			if err := plan(tx); err != nil {
				return err
			}
			return store.SetStateJSON(tx, state.StoreOrigin, next)
		})
	}
	if !slices.ContainsFunc(l.origin.served, func(t StoreTrace) bool { return t.At.Equal(in.CreatedAt) }) {
		l.origin.served = append(l.origin.served, StoreTrace{"served a store that was created at " + display.Time(in.CreatedAt), in.CreatedAt, in.Epoch})
	}
	if err != nil {
		return err
	}
	l.o.Relay.PinStore(in.CreatedAt, next.Evidence != "")
	if next.condition().Active() != l.monitor.Has(health.StoreReplaced) {
		l.monitor.Wake()
	}
	return nil
}

// planOrigin returns what the store's record should be.
func (l *Local) planOrigin(r store.Reader, in store.Info, o storeOrigin, traces []StoreTrace) (_ storeOrigin, err error) {
	// The setting may be left over from the first start, so it covers only the store that this
	// process started on.
	startedOn := len(l.origin.served) == 0 || l.origin.served[0].At.Equal(in.CreatedAt)
	switch {
	case l.parts.NewStore && startedOn:
		return storeOrigin{Created: in.CreatedAt.UnixMilli(), Accepted: true}, nil
	case !l.o.Store.IsShared(), o.Accepted, o.Evidence != "":
		return o, nil
	case o.Created == 0: // earlier releases kept no record of a deliberate fresh start
		backups, err := r.Log("backup", 0, 1)
		if err != nil {
			return o, err
		}
		o.Created = in.CreatedAt.UnixMilli()
		if len(backups) > 0 || l.o.Now().Sub(in.CreatedAt) > establishedAge {
			o.Accepted = true
			return o, nil
		}
	}
	earlier, err := findEarlierStore(r, in, traces)
	if earlier == nil {
		return o, err
	}
	for _, op := range []string{"restore", "import"} { // the operator chose this store
		if entries, err := r.Log(op, 0, 1); err != nil || len(entries) > 0 {
			o.Accepted = true
			return o, err
		}
	}
	o.Evidence = fmt.Sprintf("the replica %s has %s", l.o.ReplicaName, earlier.What)
	return o, nil
}

// findEarlierStore returns the first trace that is older than the store, or nil.
func findEarlierStore(r store.Reader, in store.Info, traces []StoreTrace) (*StoreTrace, error) {
	traces = slices.DeleteFunc(slices.Clone(traces), func(t StoreTrace) bool { return !t.At.Before(in.CreatedAt) || t.Epoch == in.Epoch })
	if len(traces) == 0 {
		return nil, nil
	}
	// A replica with a slow clock can date a backup of this store before its creation.
	backups, err := r.Log("backup", 0, store.LogKeep)
	if err != nil {
		return nil, err
	}
	for _, entry := range backups {
		var own backup.Manifest
		if json.Unmarshal(entry.Receipt, &own) == nil {
			traces = slices.DeleteFunc(traces, func(t StoreTrace) bool { return t.Epoch == own.Epoch })
		}
	}
	if len(traces) == 0 {
		return nil, nil
	}
	return &traces[0], nil
}

func (s *survey) checkOrigin(r store.Reader) error {
	o, err := readOrigin(r, s.CreatedAt)
	s.add(o.condition())
	return err
}

// replacedStore returns the condition that the store has replaced an earlier one, and its record.
func replacedStore(r store.Reader) (health.Condition, storeOrigin, error) {
	in, err := r.Info()
	if err != nil {
		return health.StoreReplaced.If(false), storeOrigin{}, err
	}
	o, err := readOrigin(r, in.CreatedAt)
	return o.condition(), o, err
}

func init() { registerAcknowledgement(health.StoreReplaced, (*Local).acceptStore) }

// acceptStore ends the condition StoreReplaced.
func (l *Local) acceptStore(ctx context.Context, a admin.AcknowledgeAction) (admin.AcknowledgeResult, error) {
	result := admin.AcknowledgeResult{DryRun: a.DryRun}
	err := l.applyLogged(ctx, opAcknowledge, a.Action, a.DryRun, func(tx store.Tx, _ time.Time, h logHeader) (any, error) {
		c, o, err := replacedStore(tx)
		if err != nil {
			return nil, err
		}
		if !c.Active() {
			return nil, fmt.Errorf("%w: no new store is waiting to be accepted", errkind.ErrNotFound)
		}
		result.Condition = l.exportCondition(c)
		return acknowledgeLogEntry{h, a.ID, []string{}}, store.SetStateJSON(tx, state.StoreOrigin, storeOrigin{Created: o.Created, Accepted: true})
	})
	if err != nil {
		return admin.AcknowledgeResult{}, err
	}
	if l.serving.Load() {
		l.syncOrigin(ctx)
	}
	return result, nil
}

// checkMayBackUp refuses a regular backup of a store that has replaced an earlier one. Retention
// would then remove the backups that the operator may need to restore.
func (l *Local) checkMayBackUp(ctx context.Context) error {
	return l.o.Store.View(ctx, func(r store.Reader) error {
		c, _, err := replacedStore(r)
		if c.Active() {
			return fmt.Errorf("%w: %s", errkind.ErrRefused, c.Text())
		}
		return err
	})
}

// guardBackup adds checkMayBackUp to the backup job.
func (l *Local) guardBackup(do func(context.Context, *jobs.Task) (string, error)) func(context.Context, *jobs.Task) (string, error) {
	return func(ctx context.Context, t *jobs.Task) (string, error) {
		if err := l.checkMayBackUp(ctx); err != nil {
			return "", err
		}
		return do(ctx, t)
	}
}
