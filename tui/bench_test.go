package tui

import (
	"strings"
	"testing"
	"time"
)

// newWideNameService returns a full service with long and double-width host names.
func newWideNameService() *fakeService {
	return newFullService("studio", "全角文字の名前", "reviewer-with-a-long-name.example", "e\u0301tude")
}

// viewLimit is the time allowed for drawing a 200×60 view.
const viewLimit = 5 * time.Millisecond

func BenchmarkView(b *testing.B) {
	for at, name := range []string{"Overview", "Queues", "Enrolments", "Quarantine", "Backups", "Jobs", "Log"} {
		b.Run(name, func(b *testing.B) {
			s := newDriver(b, newWideNameService(), func(o *Options) { o.Colour = true })
			s.resize(200, 60)
			s.showTab(at)
			for b.Loop() {
				if !strings.Contains(s.view(), "/data") {
					b.Fatal("got no view")
				}
			}
			if each := b.Elapsed() / time.Duration(b.N); each > viewLimit {
				b.Errorf("a view took %s; want at most %s", each, viewLimit)
			}
		})
	}
}
