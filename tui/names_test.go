package tui

import (
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
)

// The frames cost no name. These are the longest that 0.9.0 showed whole in 80 columns.
func TestNamesThatFitIn80Columns(t *testing.T) {
	t.Parallel()
	for keys, longest := range map[string]int{"1": 62, "2": 49, "2 enter": 51, "2 enter o": 61, "3": 49, "3 enter G": 63, "4": 35} {
		for n := 20; n <= longest; n++ {
			name := strings.Repeat("abcdefghij", 7)[:n-1] + "Z"
			f := newFullService(name)
			f.overview.Problems = nil
			s := newDriver(t, f).press(strings.Fields(keys)...)
			if strings.Count(s.view(), name) < 3 {
				t.Fatalf("got\n%s\nwant a name of %d characters whole", s.view(), n)
			}
		}
	}
}

func TestRelayIsNamed(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct{ context, publicURL, want string }{
		{"", "", "/data"},
		{"", "https://staging.example.org/", "staging.example.org"},
		{"", "http://10.0.0.7:7374", "http://10.0.0.7:7374"},
		{"prod", "https://relay.example.org", "prod"},
	} {
		f := newFullService()
		f.overview.Setup = &admin.Setup{PublicURL: tt.publicURL}
		s := newDriver(t, f, func(o *Options) { o.Context = tt.context }).press("3", "x").sees("on relay " + tt.want + " ")
		if !strings.HasPrefix(s.view(), " "+tt.want+" ") {
			t.Errorf("got\n%s\nwant the header to begin with %s", s.view(), tt.want)
		}
	}
}

func TestQueuesShowQuotaAndPresence(t *testing.T) {
	t.Parallel()
	r := newRealRelay(t)
	sender, target := r.enrol("sender"), r.enrol("target")
	r.pull(target, 0)
	r.serve(10 * time.Minute)
	r.sendMany(sender, target, 9)
	r.command("quotas").press("a").types("target").press("enter", "enter").types("10").press("enter", "enter", "enter").types("test").press("enter", "y")
	r.advance(time.Minute).press("2").inOrder("STATE", "QUOTA", "OLDEST", "!target", "offline 11m00s", "90%", "━━━━─", "1m00s")
}

func TestScreensOfTheCommandsNouns(t *testing.T) {
	t.Parallel()
	s := newDriver(t, newFullService())
	s.command("deny").sees("[Deny list]", "floods").command("deny nobody").sees("nothing found")
	s.command("senders").sees("Senders (40)").press("enter").sees("Accepts mail from 2 hosts", "reviewer (")
	s.command("items").sees("Items (27)", "TO", "studio").command("items receipt").sees("Items (9)").press("h").sees("Hold 1 item?").press("esc")
	s.command("restore").sees("[5 Backups]").command("status").sees("[1 Overview]")
	newDriver(t, newFullService("status", "other", "third")).command("hosts").press("esc").command("status").lacks("[1 Overview]")
}
