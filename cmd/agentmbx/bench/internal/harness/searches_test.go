package harness

import (
	"io"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

//test:slow
func TestQuickSearchRun(t *testing.T) {
	testkit.RequireLinux(t, "the benchmark reads /proc")
	binary := relayBinary(t)
	ratios := 0
	for _, f := range runQuickly(t, binary, "-searches", "-other", binary).Fleet {
		if f.Name == "ratio" {
			ratios++
		}
	}
	testkit.Equal(t, "searches compared", ratios, len(new(bench).searchesFor("")))
}

func TestSearchesMustListTheSame(t *testing.T) {
	r := &fleetRun{bench: &bench{options: options{rounds: 1, other: "release"}, progress: io.Discard}}
	listing := func(names ...string) []searchTurn {
		return []searchTurn{{cpu: []time.Duration{time.Second}, listed: [][]string{names}}}
	}
	if err := r.recordSearches([]search{{args: "hosts"}}, [][]searchTurn{listing("a", "b"), listing("b", "a")}); err == nil {
		t.Error("got no error for lists in different orders")
	}
}
