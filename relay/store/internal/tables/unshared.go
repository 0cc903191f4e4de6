package tables

import (
	"errors"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

var errNotShared = errors.New("this store has no replicas")

// unshared implements store.SharedReader and store.SharedTx for a store that one process uses. The
// transactions of a shared store replace every method.
type unshared struct{}

func (unshared) IsShared() bool                                    { return false }
func (unshared) Place() (string, error)                            { return "", nil }
func (unshared) Now() (time.Time, error)                           { return time.Time{}, errNotShared }
func (unshared) Lease() (store.Lease, error)                       { return store.Lease{}, errNotShared }
func (unshared) Entry(_, _ string) (store.Entry, error)            { return store.Entry{}, errNotShared }
func (unshared) Entries(_, _ string, _ int) ([]store.Entry, error) { return nil, errNotShared }
func (unshared) ExpiryRange(string) (first, last time.Time, err error) {
	return first, last, errNotShared
}
func (unshared) SetLease(store.Lease) error                         { return errNotShared }
func (unshared) PutEntry(store.Entry) error                         { return errNotShared }
func (unshared) RemoveEntry(_, _ string) error                      { return errNotShared }
func (unshared) PruneEntries(string, time.Time, int) (int64, error) { return 0, errNotShared }
func (unshared) Wake(wire.PublicKey)                                {}
func (unshared) WakeAll()                                           {}
func (unshared) MarkRoutine()                                       {}
