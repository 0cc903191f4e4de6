package host

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// smallHome is a home on a small volume. Like the commands, it opens the host for each call.
type smallHome struct {
	t     *testing.T
	opts  Options
	clock *testkit.Clock
}

func newSmallHome(t *testing.T, mib int) smallHome {
	t.Parallel()
	s := smallHome{t: t, clock: testkit.NewClock(t0)}
	s.opts = Options{Home: filepath.Join(testkit.SmallVolume(t, mib), "home"), Now: s.clock.Now}
	testkit.NoError(t, Init(t.Context(), s.opts, "alpha"))
	return s
}

func (s smallHome) with(fn func(*Host) error) error {
	h, err := Open(s.t.Context(), s.opts)
	if err != nil {
		return err
	}
	defer func() { testkit.NoError(s.t, h.Close()) }()
	return fn(h)
}

func (s smallHome) startDaemon() {
	h := testkit.Must(Open(s.t.Context(), s.opts))
	ready, done := make(chan struct{}), make(chan error, 1)
	go func() { done <- h.Daemon(s.t.Context(), DaemonOptions{Ready: func(string) { close(ready) }}) }()
	s.t.Cleanup(func() { testkit.NoError(s.t, testkit.Receive(s.t, "the daemon's end", done), h.Close()) })
	testkit.Receive(s.t, "the daemon's start", ready)
}

// sendAndAck stores up to n finished messages, and returns how many fitted.
func (s smallHome) sendAndAck(n, size int) (acked int64, err error) {
	for range n {
		err := s.with(func(h *Host) error {
			sent, err := h.Send(s.t.Context(), Draft{From: "owner", To: []string{"owner"}, Subject: "s", Body: strings.Repeat("x", size)})
			if err == nil {
				_, err = h.Ack(s.t.Context(), "owner", sent.ID, "", "")
			}
			return err
		})
		if err != nil {
			return acked, err
		}
		acked++
		s.clock.Advance(time.Second)
	}
	return acked, nil
}

// fillVolume takes every free byte for another file.
func (s smallHome) fillVolume() (path string) {
	f := testkit.Must(os.CreateTemp(filepath.Dir(s.opts.Home), "filler"))
	defer f.Close()
	_, err := f.Write(make([]byte, testkit.Must(safefile.Free(s.opts.Home))+1))
	testkit.ErrorIs(s.t, "filling the volume", err, syscall.ENOSPC)
	return f.Name()
}

func (s smallHome) reserve() int64 {
	info, err := os.Stat(filepath.Join(s.opts.Home, hostdb.ReserveFile))
	if err != nil {
		testkit.ErrorIs(s.t, "the reserve", err, fs.ErrNotExist)
		return 0
	}
	return info.Size()
}

func (s smallHome) prune(age time.Duration) Pruned {
	s.t.Helper()
	pruned, err := Prune(s.t.Context(), s.opts, PruneOptions{Age: age})
	testkit.NoError(s.t, err)
	return pruned
}

//test:slow
func TestPruneOnAFullDisk(t *testing.T) {
	for _, mib := range []int{4, 20} {
		for _, daemon := range []bool{false, true} {
			for _, cause := range []string{"mail", "mail in the format of 0.11.0", "another file"} {
				t.Run(fmt.Sprintf("%d MiB, daemon %t, filled by %s", mib, daemon, cause), func(t *testing.T) {
					if mib > 4 {
						skipBulkTest(t)
					}
					s := newSmallHome(t, mib)
					if cause == "mail in the format of 0.11.0" {
						testkit.NoError(t, s.with(func(h *Host) error { switchOffAutoVacuum(t, h); return nil }))
					}
					if daemon {
						s.startDaemon()
					}
					for range 3 {
						limit := 1000
						if cause == "another file" {
							limit = 2 * mib / 3
						}
						acked, err := s.sendAndAck(limit, 200_000)
						if cause != "another file" {
							testkit.Contains(t, "error", fmt.Sprint(err), "MiB) with agentmbx prune")
						}
						filler := s.fillVolume()
						hasCheck(t, Doctor(t.Context(), s.opts), LevelFail, "disk", "from host.db (", "agentmbx prune")
						reserve := s.reserve()
						testkit.Equal(t, "removed", s.prune(0).Removed, acked)
						if got := s.reserve(); got < reserve || got == 0 {
							t.Fatalf("got a reserve of %d bytes after pruning; want %d again", got, reserve)
						}
						testkit.Must(s.sendAndAck(1, 20_000))
						testkit.Equal(t, "removed later", s.prune(0).Removed, 1)
						testkit.NoError(t, os.Remove(filler))
					}
				})
			}
		}
	}
}

// Most of the mail stays, so the disk has no space for a copy of host.db.
//
//test:slow gate
func TestPruneLittleOnAFullDisk(t *testing.T) {
	for _, oldFormat := range []bool{false, true} {
		t.Run(fmt.Sprint("format of 0.11.0: ", oldFormat), func(t *testing.T) {
			s := newSmallHome(t, 24)
			if oldFormat {
				testkit.NoError(t, s.with(func(h *Host) error { switchOffAutoVacuum(t, h); return nil }))
			}
			s.startDaemon()
			for round := range 3 {
				_, err := s.sendAndAck(1000, 200_000)
				testkit.Contains(t, "error", fmt.Sprint(err), "the disk is full")
				s.fillVolume()
				pruned := s.prune(s.clock.Now().Sub(t0) - time.Duration(round+1)*15*time.Second)
				testkit.Equal(t, "removed", pruned.Removed, 15)
				testkit.Equal(t, "warned that the file has not shrunk", pruned.Warning != "", oldFormat)
				testkit.Must(s.sendAndAck(10, 200_000))
			}
		})
	}
}

func TestPruneOfNothingKeepsTheReserve(t *testing.T) {
	s := newSmallHome(t, 8)
	testkit.Must(s.sendAndAck(3, 200_000))
	for range 3 {
		s.fillVolume()
		testkit.Equal(t, "planned", testkit.Must(Prune(t.Context(), s.opts, PruneOptions{DryRun: true})).Removed, 3)
		testkit.Equal(t, "removed", s.prune(time.Hour).Removed, 0)
		testkit.Equal(t, "reserve", s.reserve(), 1<<20)
	}
}

// Another program takes all the space that each run leaves, and host.db can never be rewritten.
//
//test:slow gate
func TestRepeatedPruningKeepsEnoughOfTheReserve(t *testing.T) {
	s := newSmallHome(t, 24)
	testkit.NoError(t, s.with(func(h *Host) error { switchOffAutoVacuum(t, h); return nil }))
	testkit.Must(s.sendAndAck(60, 200_000))
	for round := range 12 {
		age := s.clock.Now().Sub(t0) - time.Duration(round+1)*time.Second
		s.fillVolume()
		testkit.Equal(t, "removed", s.prune(age).Removed, 1)
		reserve := s.reserve()
		s.fillVolume()
		testkit.Equal(t, "removed by a repetition", s.prune(age).Removed, 0)
		testkit.Equal(t, "the reserve after it", s.reserve(), reserve)
	}
	testkit.Equal(t, "the last reserve", s.reserve(), 1<<20)
}

// 0.11.0 made no reserve, but the WAL of a running daemon has space that can be reused.
func TestPruneWithoutAReserve(t *testing.T) {
	s := newSmallHome(t, 40)
	h := testkit.Must(Open(t.Context(), s.opts))
	testkit.Must(s.sendAndAck(5, 200_000))
	testkit.Must(h.db.File.Exec("PRAGMA wal_checkpoint(PASSIVE)"))
	testkit.Must(hostdb.ReleaseReserve(s.opts.Home))
	s.fillVolume()
	testkit.Equal(t, "removed", s.prune(0).Removed, 5)
	testkit.NoError(t, h.Close())

	testkit.Must(hostdb.ReleaseReserve(s.opts.Home))
	s.fillVolume()
	_, err := Prune(t.Context(), s.opts, PruneOptions{})
	testkit.ErrorIs(t, "without a WAL either", err, errNoSpaceToPrune)
}

func TestReserveSuitsTheHome(t *testing.T) {
	s := newSmallHome(t, 4)
	testkit.Must(s.sendAndAck(5, 2000))
	testkit.Equal(t, "the reserve of a home with little mail", s.reserve(), 0)
	testkit.Must(s.sendAndAck(12, 200_000))
	testkit.Equal(t, "the reserve on a small disk", s.reserve(), 512<<10)
}

func TestMailWorksIfNoReserveCanBeMade(t *testing.T) {
	w := newWorld(t)
	alpha := w.host("alpha")
	testkit.NoError(t, os.MkdirAll(filepath.Join(alpha.opts.Home, hostdb.ReserveFile, "in the way"), 0o700))
	for range 3 {
		testkit.Must(alpha.Ack(t.Context(), "owner", alpha.sendBytes(200_000, "owner").ID, "", ""))
	}
	w.clock.Advance(time.Second)
	testkit.Equal(t, "removed", alpha.prune(0).Removed, 3)
}
