package tui

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/charmbracelet/x/exp/golden"
)

// Overview, Jobs and Log match their golden files in each state.
func TestViews(t *testing.T) {
	t.Parallel()
	fails := func(err error) func(s *driver, at int) {
		return func(s *driver, at int) {
			s.showTab(at)
			s.fake().fail(err)
			s.advance(3 * time.Second)
		}
	}
	shows := func(s *driver, at int) { s.showTab(at) }
	presses := func(names ...string) func(s *driver, at int) {
		return func(s *driver, at int) { s.showTab(at).press(names...) }
	}
	plenty := func() *fakeService { return newFullService() }
	broken := func() *fakeService {
		f := newFullService()
		f.err = errors.New("the disk does not answer")
		return f
	}
	noRelay := func() *fakeService { return &fakeService{err: errDisconnected} }
	held := func() *fakeService {
		f := newFullService()
		f.overview.Clock = heldClock()
		return f
	}
	alarming := func() *fakeService {
		f := newFullService()
		for i := range 20 {
			f.overview.Problems = append(f.overview.Problems, fmt.Sprintf("problem %d of a relay that is not well at all", i))
		}
		f.overview.Store.Low = true
		return f
	}
	for _, tt := range []struct {
		name    string
		sizes   [][2]int
		at      int
		service func() *fakeService
		play    func(s *driver, at int)
	}{
		{"overview loading", narrowOnly, atOverview, plenty, func(s *driver, at int) { s.app.current = at }},
		{"overview empty", narrowOnly, atOverview, newEmptyService, shows},
		{"overview full", bothSizes, atOverview, plenty, shows},
		{"overview many alarms", bothSizes, atOverview, alarming, shows},
		{"overview error at first", narrowOnly, atOverview, broken, shows},
		{"overview error", narrowOnly, atOverview, plenty, fails(errors.New("the disk does not answer"))},
		{"overview no relay", narrowOnly, atOverview, noRelay, shows},
		{"overview gone", narrowOnly, atOverview, plenty, fails(errDisconnected)},
		{"overview read-only", narrowOnly, atOverview, plenty, shows},
		{"overview paused", narrowOnly, atOverview, plenty, presses("p")},
		{"overview help", bothSizes, atOverview, plenty, presses("?")},
		{"jobs loading", narrowOnly, atJobs, plenty, func(s *driver, at int) { s.app.current = at }},
		{"jobs empty", narrowOnly, atJobs, newEmptyService, shows},
		{"jobs full", bothSizes, atJobs, plenty, shows},
		{"jobs error", narrowOnly, atJobs, plenty, fails(errors.New("the disk does not answer"))},
		{"jobs gone", narrowOnly, atJobs, plenty, fails(errDisconnected)},
		{"jobs read-only", narrowOnly, atJobs, plenty, shows},
		{"jobs dialog", bothSizes, atJobs, plenty, presses("j", "j", "x")},
		{"jobs dialog held", bothSizes, atJobs, held, presses("j", "x")},
		{"jobs running", bothSizes, atJobs, plenty, presses("j", "j", "x", "y")},
		{"jobs runs", bothSizes, atJobs, plenty, presses("j", "enter")},
		{"jobs one run", narrowOnly, atJobs, plenty, presses("j", "enter", "enter")},
		{"jobs help", bothSizes, atJobs, plenty, presses("?")},
		{"log loading", narrowOnly, atLog, plenty, func(s *driver, at int) { s.app.current = at }},
		{"log empty", narrowOnly, atLog, newEmptyService, shows},
		{"log full", bothSizes, atLog, plenty, shows},
		{"log error", narrowOnly, atLog, plenty, fails(errors.New("the disk does not answer"))},
		{"log gone", narrowOnly, atLog, plenty, fails(errDisconnected)},
		{"log read-only", narrowOnly, atLog, plenty, shows},
		{"log filter open", bothSizes, atLog, plenty, func(s *driver, at int) { s.showTab(at).press("/").types("hold") }},
		{"log filtered", bothSizes, atLog, plenty, func(s *driver, at int) { s.showTab(at).press("/").types("hold").press("enter") }},
		{"log one kind", bothSizes, atLog, plenty, presses("o")},
		{"log one line", bothSizes, atLog, plenty, presses("j", "enter")},
	} {
		compareViews(t, tt.name, tt.sizes, tt.service, func(s *driver) { tt.play(s, tt.at) }, readOnlyIfNamed(tt.name))
	}
}

// ASCII mode draws only ASCII and keeps the layout.
func TestViewInASCII(t *testing.T) {
	t.Parallel()
	s := newDriver(t, newFullService("全角", "studio"), func(o *Options) { o.ASCII = true })
	s.showTab(atOverview)
	golden.RequireEqual(t, s.view())
	for _, r := range s.view() {
		if r > '~' {
			t.Fatalf("got %q; want ASCII only in\n%s", r, s.view())
		}
	}
}
