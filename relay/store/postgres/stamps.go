package postgres

import (
	"math/rand/v2"

	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
)

// hostsStamp is writer.hosts_stamp, which changes with every write to the tables of hosts. A commit
// adds to the bits of its scope, so the higher bits show that no wider change has happened. A carry only
// causes extra reads.
//
// A transfer sets the whole stamp at random.
type hostsStamp int64

// The lowest bits of the parts of a hostsStamp. Below them is the heartbeat's.
const (
	someHostsShift = 8
	allHostsShift  = 28
)

// after returns the stamp for a commit. The steps are random, so that commits which follow
// lost ones do not repeat their stamps.
func (s hostsStamp) after(scope tables.Scope) hostsStamp {
	step := 1 + rand.N[hostsStamp](256)
	switch scope {
	case tables.HeartbeatRow:
		return s + 1
	case tables.SomeHosts:
		return s + step<<someHostsShift
	case tables.AllHosts:
		return s + step<<allHostsShift
	}
	return s
}

// scopeSince returns the widest scope of the commits since an earlier stamp.
func (s hostsStamp) scopeSince(earlier hostsStamp) tables.Scope {
	switch changed := s ^ earlier; {
	case changed>>allHostsShift != 0:
		return tables.AllHosts
	case changed>>someHostsShift != 0:
		return tables.SomeHosts
	case changed != 0:
		return tables.HeartbeatRow
	}
	return tables.NoHosts
}

// version is the stamp without the heartbeats.
func (s hostsStamp) version() uint64 { return uint64(s) >> someHostsShift }
