package harness

import (
	"testing"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

//test:slow
func TestQuickBucketRun(t *testing.T) {
	testkit.RequireLinux(t, "the benchmark reads /proc")
	binary := relayBinary(t)
	report := runQuickly(t, binary, "-bucket", "-other", binary, "-only", "offline,fleet,compression,recovery")
	testkit.Equal(t, "rows of pushes", len(report.Rows), 2)
	figures := map[string]float64{}
	for _, f := range report.Fleet {
		if f.Name == "" {
			t.Errorf("the fleet did not record a figure: %+v", f)
		}
		figures[f.Name] = f.Value // the recovery's come last
	}
	testkit.Equal(t, "items recovered", figures["items recovered"], 200)
	if share := figures["backup ÷ store"]; share <= 0 || share >= 1 {
		t.Errorf("got a backup of %v times its store; want it compressed", share)
	}
	if figures[mailRequestsFigure] == 0 {
		t.Error("the bucket counted none of the recovery's requests for mail")
	}
}
