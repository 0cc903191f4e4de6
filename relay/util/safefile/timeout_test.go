package safefile

import (
	"errors"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/fault"
)

// A start that ignored the panic would take the backup folder for empty, and create a new store.
func TestWithinDoesNotHideAPanic(t *testing.T) {
	defer func() {
		if err, _ := recover().(error); !errors.Is(err, fault.ErrPanic) {
			t.Errorf("got %v; want a panic", err)
		}
	}()
	_, _ = Within(time.Hour, func() (int, error) { panic("bug") })
}
