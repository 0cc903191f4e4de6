package host

import (
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func TestOnlyAJobWithAWorkingRelayHasShortPauses(t *testing.T) {
	usual := []time.Duration{500, 1000, 2000, 4000, 5000, 5000}
	for _, c := range []struct {
		name  string
		isJob bool
		relay RelayReport
		want  []time.Duration // in milliseconds
	}{
		{"a job", true, RelayReport{State: hostdb.RelayOK}, []time.Duration{40, 80, 160, 320, 500, 1000}},
		{"a lasting host", false, RelayReport{State: hostdb.RelayOK}, usual},
		{"the relay is down", true, RelayReport{State: hostdb.RelayDown}, usual},
		{"a push fails", true, RelayReport{State: hostdb.RelayOK, Failed: 1}, usual},
	} {
		s := standIn{host: &Host{env: &env{opts: Options{Temporary: c.isJob}}}}
		var got []time.Duration
		for ; s.rounds < len(c.want); s.rounds++ {
			pause, _ := s.nextPause(Report{Relay: c.relay})
			got = append(got, pause/time.Millisecond)
		}
		testkit.EqualSlices(t, c.name, got, c.want)
	}
}
