package offsite

import (
	"fmt"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// writerTime is the layout of the start of a writer's ID.
const writerTime = "20060102T150405.000Z-"

// machine describes where a writer runs, for the operator.
type machine struct {
	Host   string    `json:"host,omitempty"`
	Folder string    `json:"folder,omitempty"` // of an SQLite store, without its parents
	Since  time.Time `json:"since,omitzero"`
}

func (w writer) machine() machine {
	m := machine{Host: w.Host, Since: w.began()}
	if i := strings.IndexByte(w.Place, '"'); i >= 0 {
		if path, err := strconv.Unquote(w.Place[i:]); err == nil {
			m.Folder = filepath.Base(path)
		}
	}
	return m
}

// began returns when the store became this writer, by its own clock, or zero if that is unknown.
func (w writer) began() time.Time {
	at, err := time.Parse(writerTime, w.ID[:min(len(w.ID), len(writerTime))])
	if err != nil {
		return time.Time{}
	}
	return at
}

// describeMachines returns a phrase for each of two relays, such as `on "web-1" since …`.
func describeMachines(a, b machine) (string, string) {
	describe := func(m machine) string {
		if m.Host == "" {
			return "on an unknown machine"
		}
		text := fmt.Sprintf("on %q", m.Host)
		if a.Host == b.Host && a.Folder != b.Folder && m.Folder != "" {
			text += fmt.Sprintf(" in the folder %q", m.Folder)
		}
		if !m.Since.IsZero() {
			text += " since " + wire.FormatTime(m.Since)
		}
		return text
	}
	return describe(a), describe(b)
}

// findRival returns the writer that a conflict concerns: the original if this store is a copy, and
// otherwise the relay that wrote last. It returns the zero value if there is none.
func (s survey) findRival() (rival writer) {
	heads := s.headWriters()
	if s.isCopy() {
		return heads[0]
	}
	for _, w := range heads {
		if w.ID != s.self.ID && !w.modified.Before(rival.modified) {
			rival = w
		}
	}
	return rival
}

// MachinesIn says where the Member runs, and where the other relay of its [Conflict] does, given
// the Member's state.
func MachinesIn(state []byte) (own, other string) {
	m := parseMembership(state)
	if m.Rival.Host == "" { // 0.8.0 saved only this
		m.Rival.Host = m.Conflict.Host
	}
	return describeMachines(m.machine(), m.Rival)
}
