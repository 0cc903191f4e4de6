package compat

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/agentmbx/agentmbx/backup/offsite/s3test"
)

// A monitor is an alert channel and a heartbeat service.
type monitor struct {
	t   *testing.T
	env []string // makes a relay use it

	mu    sync.Mutex
	calls []string // "heartbeat", or an alert's kind and subject
}

func newMonitor(t *testing.T) *monitor {
	m := &monitor{t: t}
	service := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		call := struct{ Kind, Subject string }{Kind: "heartbeat"}
		if r.Method == http.MethodPost {
			if err := json.NewDecoder(r.Body).Decode(&call); err != nil {
				call.Kind = err.Error()
			}
		}
		m.mu.Lock()
		defer m.mu.Unlock()
		m.calls = append(m.calls, strings.TrimSpace(call.Kind+" "+call.Subject))
	}))
	t.Cleanup(service.Close)
	m.env = []string{"MBX_HEARTBEAT_URL=" + service.URL, fmt.Sprintf(`MBX_ALERTS={"channels":{"ops":{"type":"webhook","url":%q}}}`, service.URL)}
	return m
}

func (m *monitor) list() []string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Clone(m.calls)
}

func (m *monitor) await(call string) { m.awaitAfter(0, call) }

// awaitAfter waits for a call that is not among the first n.
func (m *monitor) awaitAfter(n int, call string) {
	m.t.Helper()
	eventually(m.t, func() error {
		if calls := m.list()[n:]; !slices.Contains(calls, call) {
			return fmt.Errorf("the monitor got %q; want %q", calls, call)
		}
		return nil
	})
}

func productionSettings(key string) []string {
	return []string{"MBX_BACKUP_URL=" + bucketURL, "MBX_BACKUP_ALLOW_UNENCRYPTED=true", "MBX_RELAY_RESTORE_IF_EMPTY=true", "MBX_RELAY_KEY=" + strings.TrimSpace(key)}
}

// newProduction returns a stopped relay with a backup in its bucket. It has been recovered once,
// so its log resembles that of a copy.
func newProduction(t *testing.T, b build, m *monitor) *sandbox {
	s := newSandbox(t, b)
	s.env = slices.Concat(s.env, m.env, s3test.Start(t).Env(), productionSettings(s.run("relay keygen")))
	for range 2 {
		check(t, os.RemoveAll(filepath.Join(s.dir, "relay")))
		relay := s.startRelay()
		s.run("relay backup")
		relay.stop()
	}
	return s
}

// readOnlyCopy returns a relay of the current build with the variables of s, but its own folder and m.
func (s *sandbox) readOnlyCopy(folder string, m *monitor) *sandbox {
	c := s.with(m.env...).with("MBX_BACKUP_READ_ONLY=true", "MBX_RELAY_DIR="+folder)
	c.binary = current.binary
	return c
}

// wantSilent serves a copy, which must be a rehearsal.
func (s *sandbox) wantSilent(m *monitor) {
	s.t.Helper()
	before, relay := len(m.list()), s.startRelay()
	s.run("relay config reload")
	s.run("relay rotate-epoch")
	_, status := s.try("relay status")
	relay.stop()
	if calls := m.list()[before:]; len(calls) > 0 || at(status, "relay.setup.rehearsal") != true {
		s.t.Errorf("got the calls %q and the set-up %v; want a silent rehearsal", calls, at(status, "relay.setup"))
	}
}

// wantReporting serves a copy twice. It must be healthy and use m.
func (s *sandbox) wantReporting(m *monitor) {
	s.t.Helper()
	earlier, first := len(m.list()), s.startRelay()
	s.run("relay backup") // the stop could interrupt the scheduled one, and a relay without a backup is unhealthy
	first.stop()
	before, relay := len(m.list()), s.startRelay()
	defer relay.stop()
	s.run("relay config reload")
	if setup := at(s.json("relay status"), "relay.setup"); at(setup, "rehearsal") != nil {
		s.t.Fatalf("got the set-up %v; want a staging copy", setup)
	}
	s.run("relay rotate-epoch")
	m.awaitAfter(before, "heartbeat")
	m.awaitAfter(earlier, "epoch-rotated") // an old store gets an epoch at its first start, and a second alert would wait
}

func TestRehearsalIsSilent(t *testing.T) {
	t.Parallel()
	for name, open := range map[string]func(*testing.T, *monitor) *sandbox{
		"current": func(t *testing.T, m *monitor) *sandbox { return newProduction(t, current, m) },
		"release": func(t *testing.T, m *monitor) *sandbox { return newProduction(t, release, m) },
		"0.8.0":   newStoredProduction,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m, own := newMonitor(t), newMonitor(t)
			production := open(t, m)
			production.readOnlyCopy("rehearsal", m).wantSilent(m)
			check(t, tool(production.dir, "cp", "-Rp", "relay", "copy"))
			production.readOnlyCopy("copy", m).wantSilent(m)
			production.readOnlyCopy("staging", own).with("MBX_RELAY_STAGING=true").wantReporting(own)
		})
	}
}

// newStoredProduction is like newProduction, for version 0.8.0. Its marker in the bucket names no monitors.
func newStoredProduction(t *testing.T, m *monitor) *sandbox {
	f := unpackAsWritten(t, current, fixture080Copies)
	f.turnSchedulesOff()
	f.env = slices.Concat(f.env, m.env, f.uploadBucket().Env(), productionSettings(readFile(t, f.dir, "production.key")))
	return f.sandbox
}

// Version 0.8.0, which has served both copies, names no monitors in its marker.
func TestStagingCopyKeepsItsMonitors(t *testing.T) {
	t.Parallel()
	m := newMonitor(t)
	production := newStoredProduction(t, m)
	for _, folder := range []string{"restored", "snapshot"} {
		own := newMonitor(t)
		production.readOnlyCopy(folder, m).wantSilent(m)
		production.readOnlyCopy(folder, own).with("MBX_RELAY_STAGING=true").wantReporting(own)
	}

	// Production is upgraded, and gets monitors that are newer than its last backup.
	later, own := newMonitor(t), newMonitor(t)
	relay := production.with(later.env...).startRelay()
	eventually(t, func() error {
		if _, status := production.try("relay status"); at(status, "relay.offsite.checked_at") == nil {
			return fmt.Errorf("production has not checked its bucket: %v", status)
		}
		return nil
	})
	relay.stop()
	production.readOnlyCopy("rehearsal", later).wantSilent(later)
	production.readOnlyCopy("new", own).wantReporting(own)
}
