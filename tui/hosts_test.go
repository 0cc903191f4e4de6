package tui

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/describe"
	"github.com/agentmbx/agentmbx/tui/internal/kit"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

func TestEnrolmentsSort(t *testing.T) {
	t.Parallel()
	r := newRealRelay(t)
	bravo := r.enrol("bravo")
	r.advance(time.Hour)
	charlie := r.enrol("charlie")
	r.advance(time.Hour)
	alpha := r.enrol("alpha")
	r.sendMessage(alpha, charlie)
	r.sendMessage(alpha, charlie)
	r.sendMessage(alpha, bravo)
	r.resize(minWidth, minHeight)
	r.showTab(atHosts).inOrder("alpha", "bravo", "charlie").press("S").inOrder("reversed", "charlie", "bravo", "alpha")
	r.press("s").inOrder("last seen", "bravo", "charlie", "alpha")
	r.press("s").sees("ITEMS").inOrder("charlie", "bravo", "alpha")
	r.press("s").sees("ENROLLED").inOrder("alpha", "charlie", "bravo")
	r.enrol("delta")
	r.advance(time.Second).inOrder("alpha", "delta", "charlie")
}

// The sort covers every page, not only the rows that are loaded.
//
//test:slow
func TestEnrolmentsSortAcrossPages(t *testing.T) {
	t.Parallel()
	f := newEmptyService()
	for i := range kit.MaxRows + 500 {
		e := admin.Enrolment{Host: admin.Host{Name: fmt.Sprintf("host-%04d", i)}, Items: int64(i)}
		copy(e.Key[:], e.Name)
		f.enrolments = append(f.enrolments, e)
	}
	newDriver(t, f).showTab(atHosts).press("s", "s").sees("▸  host-20499", "more rows exist", "of 20000+").
		press("A").sees("20,000 marked", "stopped at the limit")
}

func TestEnrolmentsBulkActions(t *testing.T) {
	t.Parallel()
	r := newRealRelay(t)
	for _, name := range []string{"alpha", "bravo", "charlie"} {
		r.enrol(name)
	}
	states := func(want string) {
		t.Helper()
		page, err := r.local.Enrolments(t.Context(), admin.EnrolmentFilter{Paging: admin.Paging{Limit: 10}})
		var got []string
		for _, e := range page.Items {
			got = append(got, describe.HostState(e))
		}
		if err != nil || strings.Join(got, " ") != want {
			t.Fatalf("got %v, %v; want %s", got, err, want)
		}
	}
	r.showTab(atHosts).press(" ", " ").sees("2 marked").press("u").sees("unblock applies to none of the marked rows")
	r.press("b").sees("Block 2 hosts?").fits().press("enter").types("noisy").press("enter", "y").sees("blocked 2 of 2 hosts").lacks("marked")
	states("blocked blocked live")
	r.press("g", " ", " ", " ", "u").sees("Unblock 2 hosts?", "Skipped: 1 marked row").press("y").sees("unblocked 2 of 2 hosts")
	states("live live live")
	r.press("g", "j", " ", " ", "x").types("retired").press("enter").types("bravo").press("enter").sees("type revoke 2 to confirm")
	states("live live live")
	r.press("ctrl+u").types("revoke 2").press("enter").sees("revoked 2 of 2 hosts")
	states("live revoked revoked")
	if entry := r.lastLogEntry("revoke"); !strings.Contains(entry, `"reason":"retired"`) {
		t.Errorf("got %s; want the reason", entry)
	}
}

// Shortened names differ from each other, and each finds its host in the filter.
func TestShortenedNamesStayDistinct(t *testing.T) {
	t.Parallel()
	names := []string{
		"build-runner-production-eu-west-01", "build-runner-production-eu-west-02",
		"worker-production-alpha-frankfurt.internal.example.com", "worker-production-bravo-frankfurt.internal.example.com",
		"cluster-node-pool-a-with-a-long-middle-1-of-the-same-domain", "cluster-node-pool-a-with-a-long-middle-2-of-the-same-domain",
		"cluster-node-pool-b-with-a-long-middle-1-of-the-same-domain", "cluster-node-pool-b-with-a-long-middle-2-of-the-same-domain",
	}
	r := newRealRelay(t)
	for _, name := range names {
		r.enrol(name)
	}
	slices.Sort(names)
	for _, size := range [][2]int{{minWidth, minHeight}, {80, 23}} {
		r.resize(size[0], size[1])
		var shown []string
		for _, line := range strings.Split(r.showTab(atHosts).view(), "\n")[4:][:len(names)] {
			shown = append(shown, strings.Fields(strings.TrimLeft(line, "│▸"))[0])
		}
		for i, short := range shown {
			if slices.Index(shown, short) != i {
				t.Fatalf("got %q twice in\n%s", short, r.view())
			}
			r.resize(200, 40)
			r.press("/").types(short).press("enter").sees(names[i])
			r.resize(size[0], size[1])
			r.press("esc", "g")
		}
	}
}

func FuzzShorten(f *testing.F) {
	for _, s := range hostile {
		f.Add(s, s+"x", uint8(12))
	}
	f.Fuzz(func(t *testing.T, name, other string, w uint8) {
		assertFits(t, "name", widget.Shorten(name, []string{name, other}, int(w)), int(w), 1)
	})
}
