package daemon

import (
	"errors"
	"log/slog"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/backoff"
	"github.com/agentmbx/agentmbx/relay/util/fault"
)

// spareFiles keeps some file descriptors for the moment when the process runs out. It then
// closes them, and the mail port accepts no connection until it has them back. That leaves
// them to the store, the admin API and the alerts.
type spareFiles struct {
	log   *slog.Logger
	count int

	released atomic.Bool
	mu       sync.Mutex
	files    []*os.File
}

func newSpareFiles(log *slog.Logger) *spareFiles {
	s := &spareFiles{log: log, count: 16}
	var limit syscall.Rlimit
	if syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit) == nil {
		s.count = int(min(uint64(s.count), limit.Cur/8))
	}
	s.reserve()
	return s
}

func isOutOfFiles(err error) bool {
	return errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE)
}

// reserve takes the descriptors, and reports whether half as many again were free.
func (s *spareFiles) reserve() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for len(s.files) < s.count*3/2 {
		file, err := os.Open(os.DevNull)
		if isOutOfFiles(err) {
			s.closeAfter(0)
			return false
		}
		if err != nil { // a chroot may have no /dev
			s.log.Warn("cannot reserve file descriptors; status and alerts may fail if the relay runs out of them", "err", err)
			break
		}
		s.files = append(s.files, file)
	}
	s.closeAfter(s.count)
	s.released.Store(false)
	fault.Report(s.log, fault.Descriptors, "", nil)
	return true
}

// confirmReserve reports a success if the descriptors are reserved. The first reserve precedes the
// health monitor, so it cannot resolve the alert of an earlier process.
func (s *spareFiles) confirmReserve() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.released.Load() {
		fault.Report(s.log, fault.Descriptors, "", nil)
	}
}

// releaseIfNeeded frees the descriptors if err shows that the process has no others.
func (s *spareFiles) releaseIfNeeded(err error) (released bool) {
	if !isOutOfFiles(err) {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closeAfter(0)
	s.released.Store(true)
	fault.Report(s.log, fault.Descriptors, "", err)
	return true
}

// closeAfter closes all but the first n files. The caller holds mu.
func (s *spareFiles) closeAfter(n int) {
	n = min(n, len(s.files))
	for _, file := range s.files[n:] {
		_ = file.Close() // nothing was written
	}
	s.files = s.files[:n]
}

func (s *spareFiles) close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closeAfter(0)
}

// watchedListener reports the failures of Accept, and frees the spare files when it needs them.
type watchedListener struct {
	net.Listener
	name   string
	spare  *spareFiles
	yields bool // it accepts nothing while the spare files are released
	closed atomic.Bool
}

func (s *spareFiles) watchMail(l net.Listener) net.Listener {
	return &watchedListener{Listener: l, name: "the mail port", spare: s, yields: true}
}

func (s *spareFiles) watchAdmin(l net.Listener, name string) net.Listener {
	return &watchedListener{Listener: l, name: name, spare: s}
}

func (l *watchedListener) Accept() (net.Conn, error) {
	for tries := 0; l.yields && l.spare.released.Load() && !l.closed.Load() && !l.spare.reserve(); tries++ {
		time.Sleep(backoff.Double(5*time.Millisecond, 250*time.Millisecond, tries))
	}
	c, err := l.Listener.Accept()
	if !errors.Is(err, net.ErrClosed) && !l.spare.releaseIfNeeded(err) {
		fault.Report(l.spare.log, fault.Accept, l.name, err)
	}
	return c, err
}

func (l *watchedListener) Close() error {
	l.closed.Store(true)
	return l.Listener.Close()
}
