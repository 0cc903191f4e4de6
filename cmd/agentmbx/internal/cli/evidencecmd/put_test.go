package evidencecmd

import (
	"fmt"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay/evidence"
)

// An overlong line is rejected however it ends, and the lines around it are still read.
func TestPutRefusesLongLines(t *testing.T) {
	t.Parallel()
	good := fmt.Sprintf(`{"org_id":%q,"event_type":"run.committed","aggregate_id":"a","aggregate_seq":1,"payload":{},"redaction_class":"metadata","tombstone_fence":{"resource_type":"session","resource_id":"s","version":1}}`, "0f9f6d3c-7a5e-4c1b-9b0a-3f2f7f7f0001")
	for _, size := range []int{evidence.MaxLine + 1, evidence.MaxLine + 2, evidence.MaxLine + 3, 2*evidence.MaxLine + 4, 3 * evidence.MaxLine} {
		for _, end := range []string{" ", "x"} {
			long := good + strings.Repeat(end, size-len(good))
			for _, in := range []string{good + "\n" + long + "\n\n" + good + "\n", good + "\n" + good + "\n" + long} {
				var reported strings.Builder
				p := putCounts{errw: &reported, DryRun: true}
				if err := p.readEvents(t.Context(), strings.NewReader(in), nil); err != nil || p.Lines != 3 || p.Refused != 1 || !strings.Contains(reported.String(), evidence.CodeBadEvent) {
					t.Errorf("%d bytes that end in %q: got %+v, %v; want one of three lines refused", size, end, p, err)
				}
			}
		}
	}
}
