package dbfile

import "testing"

func TestBackgroundPanicReachesTheCaller(t *testing.T) {
	t.Parallel()
	started := make(chan struct{})
	wait := Background(func() error { close(started); panic("boom") })
	<-started
	defer func() {
		if got := recover(); got != "boom" {
			t.Errorf("got %v; want the panic", got)
		}
	}()
	_ = wait()
}
