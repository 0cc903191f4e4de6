package tui

import (
	"context"
	"crypto/sha256"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/api"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/tui/internal/kit"
)

// The most bytes a second that an idle TUI may send and receive.
const (
	overviewTarget = 3000
	listTarget     = 10_000
)

// overTCP returns a driver that reaches svc through a real admin listener. api.Traffic counts for
// the whole process, so the caller must not run in parallel.
func overTCP(t testing.TB, svc admin.API) *driver {
	token := admin.NewToken()
	server := &api.TCPServer{Address: "127.0.0.1:0", Service: svc, Token: sha256.Sum256([]byte(token)), Log: slog.New(slog.DiscardHandler)}
	listener := testkit.Must(server.Listen())
	done := make(chan error, 1)
	go func() { done <- server.Serve(t.Context(), listener) }()
	t.Cleanup(func() { testkit.NoError(t, <-done) })
	client := testkit.Must(api.Remote("http://"+listener.Addr().String(), token, nil))
	return newDriver(t, client, func(o *Options) { o.Traffic = api.Traffic })
}

// idle lets time pass, with a tick each second and no key.
func (s *driver) idle(d time.Duration) *driver {
	for end := s.now.Add(d); s.now.Before(end); {
		s.now = s.now.Add(time.Second)
		s.app.now = s.now
		next, cmd := s.app.refresh()
		s.app = next
		s.runCmd(cmd)
	}
	return s
}

// untilRefresh idles until the screen has been refreshed, and returns how long that took.
func (s *driver) untilRefresh() time.Duration {
	s.t.Helper()
	began := s.now
	for s.idle(time.Second); !s.app.tabs[s.app.current].requestedAt.Equal(s.now); s.idle(time.Second) {
		if s.now.Sub(began) > time.Hour {
			s.t.Fatal("got no refresh in an hour")
		}
	}
	return s.now.Sub(began)
}

// idleRate returns the bytes a second, over whole refresh intervals that last at least d, and their mean length.
func (s *driver) idleRate(d time.Duration) (rate float64, interval time.Duration) {
	s.untilRefresh()
	began, before, refreshes := s.now, api.Traffic(), time.Duration(0)
	for ; s.now.Sub(began) < d; refreshes++ {
		s.untilRefresh()
	}
	return float64(api.Traffic()-before) / s.now.Sub(began).Seconds(), s.now.Sub(began) / refreshes
}

// keyedHosts pages through its hosts by name, as a relay does, so that a cursor outlasts changes.
type keyedHosts struct{ *fakeService }

func newKeyedHosts(n int) keyedHosts {
	f := keyedHosts{newHealthyService()}
	f.enrolments = nil
	for i := range n {
		f.enrolments = append(f.enrolments, enrolledHost(fmt.Sprintf("host-%05d", i)))
	}
	return f
}

func enrolledHost(name string) admin.Enrolment {
	key := wire.PublicKey(sha256.Sum256([]byte(name)))
	return admin.Enrolment{Host: admin.Host{Key: key, Fingerprint: key.Fingerprint(), Name: name}, EnrolledAt: clock, LastSeen: clock}
}

func (f keyedHosts) Enrolments(_ context.Context, q admin.EnrolmentFilter) (page admin.Page[admin.Enrolment], _ error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, e := range f.enrolments {
		if e.Name <= q.After || !hasState(e, q.State) || !strings.Contains(e.Name, q.Text) {
			continue
		}
		if len(page.Items) == q.Limit {
			page.Next = page.Items[q.Limit-1].Name
			break
		}
		page.Items = append(page.Items, e)
	}
	return page, nil
}

func TestIdleTrafficDoesNotGrowWithTheList(t *testing.T) {
	for _, keys := range []string{"3", "3 G", "3 / host enter G"} {
		var rates []float64
		for _, hosts := range []int{300, 3000} {
			s := overTCP(t, newKeyedHosts(hosts))
			s.resize(140, 40)
			rate, interval := s.press(strings.Fields(keys)...).idleRate(4 * time.Second)
			if rate > listTarget || interval != DefaultRefresh {
				t.Errorf("%q with %d hosts: got %.0f bytes a second, refreshed every %s", keys, hosts, rate, interval)
			}
			rates = append(rates, rate)
		}
		if rates[1] > 1.2*rates[0] {
			t.Errorf("%q: got %.0f bytes a second; want no more for the longer list", keys, rates)
		}
	}
}

func TestCostlyListIsRefreshedLessOften(t *testing.T) {
	f := newKeyedHosts(2000)
	s := overTCP(t, f).press("3", "s").sees("Hosts (2000)")
	before := api.Traffic()
	s.idle(6*time.Second).sees("updated 6s ago", "refreshed less often")
	if n := api.Traffic() - before; n > 6*overviewTarget {
		t.Errorf("got %d bytes after the first load; want only the status", n)
	}
	if rate, interval := s.idleRate(time.Second); rate > listTarget {
		t.Errorf("got %.0f bytes a second, refreshed every %s", rate, interval)
	}

	f.overview.Problems = []string{"the disk is full"}
	f.add("added-1")
	s.idle(DefaultRefresh).sees("1 ALARM", "Hosts (2000)")
	s.press("j", "k").sees("Hosts (2000)").press("r").sees("Hosts (2001)")
	f.add("added-2")
	s.idle(DefaultRefresh).press("A").sees("2,002 marked").press("esc")
	f.add("added-3")
	s.idle(DefaultRefresh).press("x").types("why").press("enter").types("host-00000").press("enter").sees("Hosts (2003)")

	s.press("2").lacks("less often")
	testkit.Equal(t, "the interval of another tab", s.untilRefresh(), DefaultRefresh)
}

func TestSlowedScreenShowsItsAgeBesideALongName(t *testing.T) {
	s := overTCP(t, newKeyedHosts(1000))
	s.app.options.Context = strings.Repeat("production-", 5)
	s.resize(minWidth, minHeight)
	s.press("3", "s").idle(4 * time.Second).sees("updated 4s ago")
}

func TestIdleOverview(t *testing.T) {
	f := newFullService()
	s := overTCP(t, f).press("1")
	if rate, interval := s.idleRate(30 * time.Second); rate > overviewTarget || interval != DefaultRefresh {
		t.Errorf("got %.0f bytes a second, refreshed every %s", rate, interval)
	}
	f.overview.Problems, f.overview.Conditions = []string{"the disk is full"}, nil
	s.idle(DefaultRefresh).sees("1 ALARM", "the disk is full")
}

// failingOverview is a relay that can report its status, but not its queues.
type failingOverview struct {
	*fakeService
	err *error
}

func (f failingOverview) Overview(ctx context.Context) (admin.Overview, error) {
	if *f.err != nil {
		return admin.Overview{}, *f.err
	}
	return f.fakeService.Overview(ctx)
}

func TestStatusArrivesWithoutTheOverview(t *testing.T) {
	t.Parallel()
	f := failingOverview{newHealthyService(), new(error)}
	s := newDriver(t, f).press("1")
	*f.err, f.overview.Pending = errkind.ErrRefused, 7
	s.idle(DefaultRefresh).sees("7 waiting")

	*f.err = nil
	s.idle(DefaultRefresh)
	s.now = s.now.Add(DefaultRefresh)
	s.app.now = s.now
	next, slow := s.app.refresh()
	s.app = next
	f.overview.Pending = 8
	s.idle(DefaultRefresh).sees("8 waiting")
	f.overview.Pending = 7 // as it was when the slow request began
	s.runCmd(slow)
	s.sees("8 waiting")
}

// add enrols hosts, and keeps the list in order.
func (f keyedHosts) add(names ...string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.enrolments = append(f.enrolments, kit.Map(names, enrolledHost)...)
	slices.SortFunc(f.enrolments, func(a, b admin.Enrolment) int { return strings.Compare(a.Name, b.Name) })
}

func (f keyedHosts) remove(name string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.enrolments = slices.DeleteFunc(f.enrolments, func(e admin.Enrolment) bool { return e.Name == name })
}

func TestRowsAreFreshWhenTheyScrollIntoView(t *testing.T) {
	t.Parallel()
	f := newKeyedHosts(1500)
	s := newDriver(t, f).press("3", "G").idle(DefaultRefresh)
	f.add("host-00001-new", "host-01499-new")
	f.remove("host-00002")
	s.idle(DefaultRefresh).sees("▸  host-01499 ", "Hosts (1501)")
	s.press("g").sees("host-00001-new").lacks("host-00002")

	f.remove("host-01498")
	s.press("p", "G").lacks("host-01498")
	f.remove("host-00003")
	s.press("g").sees("host-00003").press("p").idle(DefaultRefresh).lacks("host-00003")
}

func TestMarksIncludeRowsThatChangedOutOfView(t *testing.T) {
	t.Parallel()
	f := newKeyedHosts(1500)
	s := newDriver(t, f).press("3", "G").idle(DefaultRefresh)
	f.add("host-00700-a", "host-00700-b")
	f.remove("host-00701")
	s.idle(DefaultRefresh).press("A").sees("1,501 marked").press("esc", "g", " ").idle(DefaultRefresh)
	f.add("host-00700-c")
	s.press("G", "V").sees("1,502 marked").press("esc", "g", " ", "G")

	f.enrolments[0].Denial = &admin.Denial{InForce: true}
	s.idle(DefaultRefresh).press("u").sees("Unblock", "host-00000")
}

// countedItems counts the items that are requested.
type countedItems struct {
	*fakeService
	requested *int
}

func (c countedItems) Items(ctx context.Context, f admin.ItemFilter) (admin.Page[admin.Item], error) {
	*c.requested += f.Limit
	return c.fakeService.Items(ctx, f)
}

func TestPreviewedListRefreshesOnlyItsFirstRows(t *testing.T) {
	t.Parallel()
	f := countedItems{newLongListService(), new(int)}
	s := newDriver(t, f)
	s.resize(140, 40)
	s.showTab(atQueues).sees("envelope")
	*f.requested = 0
	if s.idle(DefaultRefresh); *f.requested == 0 || *f.requested > kit.PageSize/2 {
		t.Errorf("got a request for %d items; want about a window's", *f.requested)
	}
}

func TestEndOfAListIncludesRowsThatArrivedOutOfView(t *testing.T) {
	t.Parallel()
	for _, hosts := range []int{25, 60, 100, 250} {
		for key, want := range map[string]string{"G": "▸  later-39", "A": fmt.Sprint(hosts+40, " marked")} {
			f := newKeyedHosts(hosts)
			s := newDriver(t, f).press("3", "G", "g")
			for i := range 40 {
				f.add(fmt.Sprintf("later-%02d", i))
			}
			s.idle(3 * DefaultRefresh).press(key).sees(want)
		}
	}
}
