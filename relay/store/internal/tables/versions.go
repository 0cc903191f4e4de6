package tables

import (
	"encoding/binary"
	"slices"
	"sync/atomic"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// keyTables lists the tables besides hostTables on which the versions of a key depend.
var keyTables = []string{"seqs", "published_rotations"}

// changeCount is odd while a change is in progress.
type changeCount struct{ atomic.Uint64 }

// keySlots is the number of counts that all keys share. Two keys in one slot only cost each other a read.
const keySlots = 1 << 14

func slotOf(key wire.PublicKey) int { return int(binary.LittleEndian.Uint16(key[:])) % keySlots }

// HostVersion counts the changes to hostTables, and to the heads of the queues. A write counts for
// every key, unless it goes through Conn.writeScoped. Only the writer may begin and end a change.
type HostVersion struct {
	hosts  changeCount // every change to hostTables
	shared changeCount // changes that may concern any key

	ofHost  [keySlots]changeCount // of a key's enrolment or sender list
	ofQueue [keySlots]changeCount // of a key's head

	open *openChange // not a slice, because the exported stores must stay comparable
}

// openChange is a list of the counts that are odd.
type openChange struct {
	count *changeCount
	next  *openChange
}

func (v *HostVersion) begin(counts ...*changeCount) {
	for _, c := range counts {
		if c.Or(1)&1 == 0 {
			v.open = &openChange{c, v.open}
		}
	}
}

// End marks the end of a transaction.
func (v *HostVersion) End() {
	for ; v.open != nil; v.open = v.open.next {
		v.open.count.Add(1)
	}
}

// Get returns the version of all hosts, and false while a change is in progress.
func (v *HostVersion) Get() (version uint64, stable bool) { return sumCounts(&v.hosts) }

// OfHost is like Get, but ignores most changes to other hosts.
func (v *HostVersion) OfHost(key wire.PublicKey) (version uint64, stable bool) {
	return sumCounts(&v.shared, &v.ofHost[slotOf(key)])
}

// OfQueue is like OfHost, and also changes when the key's queue gets an item.
func (v *HostVersion) OfQueue(key wire.PublicKey) (version uint64, stable bool) {
	return sumCounts(&v.shared, &v.ofHost[slotOf(key)], &v.ofQueue[slotOf(key)])
}

func sumCounts(counts ...*changeCount) (sum uint64, stable bool) {
	stable = true
	for _, c := range counts {
		n := c.Load()
		sum, stable = sum+n, stable && n&1 == 0
	}
	return sum, stable
}

// OutdateAll, OutdateHost and OutdateQueue count a change that another process has committed.
func (v *HostVersion) OutdateAll()                     { v.shared.Add(2) }
func (v *HostVersion) OutdateHost(key wire.PublicKey)  { v.ofHost[slotOf(key)].Add(2) }
func (v *HostVersion) OutdateQueue(key wire.PublicKey) { v.ofQueue[slotOf(key)].Add(2) }

// Scope says how much of what is cached about hosts a change outdates.
type Scope int

// The scopes, from the narrowest.
const (
	NoHosts      Scope = iota
	HeartbeatRow       // only store.Info.Heartbeat
	SomeHosts          // also the enrolments or sender lists of certain keys
	AllHosts
)

// keyChanges lists the keys whose versions a remote writer's transaction has changed.
type keyChanges struct{ hosts, queues []wire.PublicKey }

// Changes returns the scope of the open transaction on a remote writer. Unless that is AllHosts, keys has
// every key whose host or queue gets a new version.
func (c *Conn) Changes() (scope Scope, keys []wire.PublicKey) {
	v := c.hosts.version
	if _, stable := sumCounts(&v.shared); !stable {
		scope = AllHosts
	} else if len(c.changed.hosts) > 0 {
		scope = SomeHosts
	} else if _, stable := v.Get(); !stable {
		scope = HeartbeatRow
	}
	return scope, slices.Concat(c.changed.hosts, c.changed.queues)
}

// writeScoped calls write without clearing the caches or changing the versions of all keys. The
// caller must remove what it changes from the cache, and call changeHost or changeQueue.
func (c *Conn) writeScoped(write func() error) error {
	if c.hosts.version == nil {
		return write()
	}
	c.scoped = true
	defer func() { c.scoped = false }()
	return write()
}

// changeHost starts a new version of a key's enrolment and sender list.
func (c *Conn) changeHost(key wire.PublicKey) {
	if v := c.hosts.version; v != nil {
		v.begin(&v.ofHost[slotOf(key)])
	}
	if c.remote != nil {
		c.changed.hosts = append(c.changed.hosts, key)
	}
}

// changeQueue starts a new version of a key's queue.
func (c *Conn) changeQueue(key wire.PublicKey) {
	if v := c.hosts.version; v != nil {
		v.begin(&v.ofQueue[slotOf(key)])
	}
	if c.remote != nil {
		c.changed.queues = append(c.changed.queues, key)
	}
}
