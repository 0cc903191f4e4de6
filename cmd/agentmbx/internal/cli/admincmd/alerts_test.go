package admincmd

import (
	"bytes"
	"fmt"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/store"
)

// The output must not claim more about a delivery than the relay knows.
func TestDeliveryOutput(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name string
		d    admin.Delivery
		show string // the hint that printDelivery writes to stderr
		test string // the output of a channel test with this result
		code int
	}{
		{"delivered", admin.Delivery{State: store.DeliveryDelivered, Parts: 1, Confirmed: []int{1}}, "", "ops accepted the test for ann, bob\n", 0},
		{"some recipients missed", admin.Delivery{State: store.DeliveryDelivered, Parts: 1, Confirmed: []int{1}, Error: "not taken for bob"}, "", "the test reached only some recipients: not taken for bob; see", 5},
		{"in doubt", admin.Delivery{State: store.DeliveryReview, Parts: 1, Error: "no answer"}, "check whether ann, bob received it at about ", "the test needs review: no answer; see", 5},
		{"failed", admin.Delivery{State: store.DeliveryFailed, Parts: 1, Error: "gone"}, "the alert did not arrive; fix the cause, then", "the test failed: gone; see", 5},
		{"failed after a part", admin.Delivery{State: store.DeliveryFailed, Parts: 2, Confirmed: []int{1}, Error: "gone"}, "1 of 2 parts arrived; fix the cause, then", "the test failed: gone; see", 5},
	} {
		tt.d.ID, tt.d.Channel, tt.d.To = "a", "ops", "ann, bob"
		var out, errw bytes.Buffer
		e := cmdutil.Streams{Out: &out, Err: &errw}
		err := printDelivery(e, tt.d)
		unwanted := tt.show == "" && errw.Len() > 0
		if err != nil || !strings.HasPrefix(errw.String(), tt.show) || unwanted {
			t.Errorf("%s: show says %q, %v; want %q", tt.name, errw.String(), err, tt.show)
		}
		out.Reset()
		err = channelTestResult(admin.DeliveryResult{Delivery: tt.d}).Write(e, false)
		output := out.String()
		if err != nil {
			output += fmt.Sprint(err)
		}
		if code := cmdutil.ExitCode(err); code != tt.code || !strings.HasPrefix(output, tt.test) {
			t.Errorf("%s: a test says %q with code %d; want %q with %d", tt.name, output, code, tt.test, tt.code)
		}
	}
}
