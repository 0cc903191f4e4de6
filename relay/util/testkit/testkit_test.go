package testkit

import (
	"errors"
	"fmt"
	"io"
	"os"
	"runtime"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

const childEnv = "MBX_TESTKIT_CHILD"

func TestMain(m *testing.M) {
	ChildMain(childEnv, runChild)
	os.Exit(m.Run())
}

func runChild(task string) error {
	fmt.Println("started")
	switch task {
	case "count":
		for i := 0; ; i++ {
			fmt.Println(i)
		}
	case "wait":
		WaitForKill("here")
	case "die":
		KillSelf()
	case "read":
		_, err := io.Copy(io.Discard, os.Stdin)
		return err
	case "fail":
		return errors.New("no space")
	}
	return nil
}

func start(t testing.TB, task string) *Child { return StartChild(t, Command(childEnv+"="+task)) }

// spy records a failure instead of failing the test.
type spy struct {
	testing.TB
	failure string
}

func (s *spy) Errorf(format string, args ...any) { s.failure += fmt.Sprintf(format, args...) }

func (s *spy) Fatalf(format string, args ...any) {
	s.Errorf(format, args...)
	runtime.Goexit()
}

// failureOf returns what f reports as a failure, or "".
func failureOf(t *testing.T, f func(testing.TB)) string {
	s := &spy{TB: t}
	var wg sync.WaitGroup
	wg.Go(func() { f(s) })
	wg.Wait()
	return s.failure
}

func TestClock(t *testing.T) {
	noon := time.Date(2026, 1, 2, 12, 0, 0, 0, time.UTC)
	c := NewClock(noon.Add(time.Microsecond))
	Equal(t, "at the start", c.Now(), noon)
	c.Advance(-time.Hour)
	Equal(t, "moved back", c.Now(), noon.Add(-time.Hour))
}

func TestAssertions(t *testing.T) {
	for _, c := range []struct {
		name       string
		pass, fail func(testing.TB)
	}{
		{"NoError", func(t testing.TB) { NoError(t, nil, nil) }, func(t testing.TB) { NoError(t, nil, io.EOF) }},
		{"Succeeds", func(t testing.TB) { Succeeds(t, "x", nil) }, func(t testing.TB) { Succeeds(t, "x", io.EOF) }},
		{"ErrorIs", func(t testing.TB) { ErrorIs(t, "x", errors.Join(io.EOF), io.EOF) }, func(t testing.TB) { ErrorIs(t, "x", nil, io.EOF) }},
		{"Equal", func(t testing.TB) { Equal(t, "x", 1, 1) }, func(t testing.TB) { Equal(t, "x", 1, 2) }},
		{"EqualSlices", func(t testing.TB) { EqualSlices(t, "x", nil, []int{}) }, func(t testing.TB) { EqualSlices(t, "x", []int{1}, []int{2}) }},
		{"EqualPrinted", func(t testing.TB) { EqualPrinted(t, "x", []int{1}, []int{1}) }, func(t testing.TB) { EqualPrinted(t, "x", []int{1}, nil) }},
		{"Contains", func(t testing.TB) { Contains(t, "x", "abc", "b") }, func(t testing.TB) { Contains(t, "x", "abc", "d") }},
		{"HasPrefix", func(t testing.TB) { HasPrefix(t, "x", "abc", "a") }, func(t testing.TB) { HasPrefix(t, "x", "abc", "b") }},
	} {
		if got := failureOf(t, c.pass); got != "" {
			t.Errorf("%s: got %q; want no failure", c.name, got)
		}
		if failureOf(t, c.fail) == "" {
			t.Errorf("%s: got no failure; want one", c.name)
		}
	}
}

func TestWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		due := time.Now().Add(Timeout / 2)
		WaitUntil(t, "it is due", func() bool { return time.Now().After(due) })
		Receive(t, "a timer", time.After(Timeout/2))

		never := func(t testing.TB) { WaitUntil(t, "it is true", func() bool { return false }) }
		Equal(t, "WaitUntil", failureOf(t, never), "timed out waiting until it is true")
		silent := func(t testing.TB) { Receive(t, "a value", make(chan int)) }
		Equal(t, "Receive", failureOf(t, silent), "timed out waiting for a value")
	})
}

func TestChild(t *testing.T) {
	EqualSlices(t, "KillAt", start(t, "wait").KillAt("here"), []string{"started", "here"})
	EqualSlices(t, "KillAfter", start(t, "count").KillAfter(3)[:3], []string{"started", "0", "1"})
	EqualSlices(t, "KillSelf", start(t, "die").waitKilled(), []string{"started"})

	c := start(t, "read")
	c.WaitForLine("started")
	c.CloseStdin()
	for range 2 {
		lines, killed := c.Wait()
		EqualSlices(t, "Wait", lines, []string{"started"})
		Equal(t, "killed", killed, false)
	}
}

func TestChildThatMisbehaves(t *testing.T) {
	Contains(t, "it fails", failureOf(t, func(t testing.TB) { start(t, "fail").Wait() }), "no space")
	Contains(t, "it ends early", failureOf(t, func(t testing.TB) { start(t, "exit").KillAt("here") }), "too early")
	Contains(t, "it is not killed", failureOf(t, func(t testing.TB) { start(t, "exit").waitKilled() }), "want it killed")
}
