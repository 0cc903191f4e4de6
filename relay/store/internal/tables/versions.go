package tables

import (
	"encoding/binary"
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
// every key, unless it goes through Conn.writeScoped. Only the writer changes it.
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

// writeScoped calls write without clearing the caches, and instead calls forget for what it changes.
// Replicas know only one version of each other's hosts, so a remote connection still clears everything.
func (c *Conn) writeScoped(forget func(*hostCache, *HostVersion), write func() error) error {
	if c.remote != nil || c.hosts.version == nil {
		return write()
	}
	forget(&c.hosts, c.hosts.version)
	c.scoped = true
	defer func() { c.scoped = false }()
	return write()
}
