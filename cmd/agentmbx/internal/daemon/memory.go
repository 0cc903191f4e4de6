package daemon

import (
	"os"
	"runtime/debug"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/display"
)

// heapFloor is an amount of heap that is never used. The relay's live heap is so
// small that the garbage collector would otherwise run after every 150 requests. A higher
// GOGC would also multiply the memory of large requests.
const heapFloor = 8 << 20

// newHeapFloor allocates heapFloor bytes in pieces. Go clears all of an allocation that
// overlaps freed memory, which would make the whole floor resident.
func newHeapFloor() (pieces [32][]byte) {
	for i := range pieces {
		pieces[i] = make([]byte, heapFloor/len(pieces))
	}
	return pieces
}

// applyMemory sets the limits of the whole process, and returns those now in effect.
func (s *starter) applyMemory(m config.MemorySettings) relay.Memory {
	if m.ContainerErr != nil {
		s.log.Warn("cannot read the container's memory limit: set MBX_RELAY_MEMORY", "assumed", display.Size(m.Bytes), "err", m.ContainerErr)
	}
	if m.NeededBytes > m.Bytes {
		s.log.Warn("the relay may exceed its memory under load: give it more, or unset limits.body_bytes_in_flight, limits.polls and limits.rate_keys",
			"memory", display.Size(m.Bytes), "needed", display.Size(m.NeededBytes))
	}
	if os.Getenv("GOMEMLIMIT") == "" {
		debug.SetMemoryLimit(m.GoLimit)
	}
	m.GoLimit = debug.SetMemoryLimit(-1)
	s.front.LimitConnections(int(m.Connections))
	return m.Memory
}
