package config

import (
	"cmp"
	"errors"
	"io/fs"

	"github.com/KimMachineGun/automemlimit/memlimit"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/netutil"
)

const (
	defaultMemory = 512 << 20
	minMemory     = 192 << 20
	maxMemory     = 1 << 40

	// processPercent is the process's part of the memory, and socketPercent that of the kernel's
	// socket buffers. The rest is for admin commands in the same container.
	processPercent = 85
	socketPercent  = 10
	// outsideHeap is the memory that Go does not manage: the program's code and SQLite's caches.
	outsideHeap = 96 << 20
	// requestPools is the number of budgets that have the size body_bytes_in_flight.
	requestPools = 3
	// maxDerivedPool bounds each of them. The store cannot use more, and a platform with a
	// high limit charges for the memory that a burst takes.
	maxDerivedPool = 96 << 20
	// rateKeySize is the memory for one client address in the limiters that track addresses.
	rateKeySize = 400
)

// MemorySettings is the memory of a relay process, and the budgets derived from it.
type MemorySettings struct {
	relay.Memory
	// ContainerErr is why the container's limit could not be read, so that the default applies.
	ContainerErr error
}

func memorySize(to *int64) value {
	f := size(to, minMemory, maxMemory, 1, "bytes").(field[int64])
	f.form.expected = "a size from 192MiB to 1024GiB, such as 512MiB or 2GB"
	return f
}

// derivedLimits lists the limits whose defaults depend on the memory. Replicas may differ in them.
var derivedLimits = []string{"body_bytes_in_flight", "polls", "rate_keys"}

// containerLimit is a variable so that tests do not depend on where they run.
var containerLimit = memlimit.FromCgroup

// deriveMemory completes s.Memory, and sets the derivedLimits that are zero because the
// operator has not set them.
func (s *Settings) deriveMemory() {
	m, l := &s.Memory, &s.Limits
	m.Source = "setting"
	if m.Bytes == 0 {
		m.readContainer()
	}
	pollSize, connectionSize := int64(5<<10), int64(64<<10)
	if s.TLSCert != "" {
		pollSize, connectionSize = 16<<10, 96<<10
	}
	planned := max(m.Bytes, minMemory)
	heap := planned*processPercent/100 - outsideHeap
	var extra int64 // for limits that the operator has raised
	derive := func(limit *int64, share, unitSize, step, most int64) {
		*limit = cmp.Or(*limit, min(share/unitSize/step*step, most))
		extra += max(0, *limit*unitSize-share)
	}
	derive(&l.BodyBytesInFlight, heap*3/8, requestPools, 1<<20, maxDerivedPool)
	derive(&l.Polls, heap*29/100, pollSize, 200, 1_000_000)
	derive(&l.RateKeys, heap/16, rateKeySize, 1000, relay.DefaultLimits().RateKeys)
	m.Polls, m.BodyBytesInFlight = l.Polls, l.BodyBytesInFlight

	// Connections have a fifth of the heap and the sockets' part. What their socket buffers
	// need beyond that part comes out of the heap.
	sockets := planned * socketPercent / 100
	m.Connections = (heap/5 + sockets) / (connectionSize + netutil.SocketMemory) / 10 * 10
	heap -= max(0, m.Connections*netutil.SocketMemory-sockets)

	// A soft limit below the live heap would make the garbage collector run constantly.
	m.GoLimit, m.NeededBytes = heap+extra, planned+extra*100/processPercent
}

func (m *MemorySettings) readContainer() {
	limit, err := containerLimit()
	if err == nil {
		m.Bytes, m.Source = int64(min(limit, maxMemory)), "container"
		return
	}
	m.Bytes, m.Source = defaultMemory, "default"
	for _, noContainer := range []error{memlimit.ErrNoLimit, memlimit.ErrNoCgroup, memlimit.ErrCgroupsNotSupported, fs.ErrNotExist} {
		if errors.Is(err, noContainer) {
			return
		}
	}
	m.ContainerErr = err
}
