package main

import (
	"bytes"
	"encoding/json"
	"os"
	"slices"
	"testing"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/bench/internal/harness"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func TestMain(m *testing.M) {
	harness.RunChild(peers...)
	os.Exit(m.Run())
}

func TestNATSStoresWhatItAcknowledges(t *testing.T) {
	testkit.RequireLinux(t, "the benchmark reads /proc")
	var out bytes.Buffer
	args := []string{"-quick", "-json", "-only", "one,batch,lone", "-dir", t.TempDir()}
	if err := harness.Run(t.Context(), args, &out, t.Output(), peers...); err != nil {
		t.Fatal(err)
	}
	var report harness.Report
	if err := json.Unmarshal(out.Bytes(), &report); err != nil {
		t.Fatal(err)
	}
	type counts struct {
		load, server         string
		acknowledged, stored int64
	}
	var got []counts
	for _, r := range report.Rows {
		got = append(got, counts{r.Load, r.Server, r.Acknowledged, r.Stored})
	}
	for _, want := range []counts{
		{"push, 1 per request", "NATS, 1 stream", 6, 6},
		{"push, 1 per request", "NATS, 16 streams", 6, 6},
		{"push, 5 per request", "NATS, 1 stream", 30, 30},
		{"push, 5 per request", "NATS, 16 streams", 30, 30},
		{"push, one sender", "NATS, 1 stream", 3, 3},
	} {
		if !slices.Contains(got, want) {
			t.Errorf("got %v; want it to include %v", got, want)
		}
	}
}
