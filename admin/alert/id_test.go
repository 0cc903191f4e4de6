package alert

import (
	"sync"
	"testing"
)

func TestIDsIncreaseWithConcurrentCallers(t *testing.T) {
	var callers sync.WaitGroup
	for range 8 {
		callers.Go(func() {
			last := ""
			for range 50_000 {
				id := newID()
				if id <= last {
					t.Errorf("got %s after %s; want a greater ID", id, last)
					return
				}
				last = id
			}
		})
	}
	callers.Wait()
}
