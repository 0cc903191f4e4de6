package compat

import (
	"maps"
	"slices"
	"strings"
	"testing"
)

type set map[string]bool

// without returns the sorted members of s that are not in other.
func (s set) without(other set) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(s)), func(name string) bool { return other[name] })
}

// requireKept reports everything that list finds in one of the releases but not in the
// current build. Each must have at least minimum entries, so a broken list cannot pass.
func requireKept(t *testing.T, minimum int, list func(build) set) {
	t.Helper()
	requireKeptFrom(t, releases, minimum, list)
}

// requireKeptFrom is like requireKept, for a list that only some releases support.
func requireKeptFrom(t *testing.T, from []build, minimum int, list func(build) set) {
	t.Helper()
	lost := lostEntries(from, func(b build) set {
		found := list(b)
		t.Logf("build %s has %d entries", b.name, len(found))
		if b != current && len(found) < minimum {
			t.Fatalf("want at least %d", minimum)
		}
		return found
	})
	for _, name := range lost {
		t.Errorf("removed or changed: %s", name)
	}
}

// lostEntries returns what list finds in a release but not in the current build. A running relay
// shows some fields only during background work, so the release must show a lost entry in a
// second run too. The current build runs only once, so that its intermittent faults still show.
func lostEntries(from []build, list func(build) set) []string {
	released := map[build]set{}
	for _, b := range from {
		released[b] = list(b)
	}
	kept, lost := list(current), set{}
	for _, b := range from {
		missing := slices.DeleteFunc(released[b].without(kept), func(name string) bool { return lost[name] })
		if len(missing) == 0 {
			continue
		}
		again := list(b)
		for _, name := range missing {
			if again[name] {
				lost[name] = true
			}
		}
	}
	return lost.without(nil)
}

func TestLostEntries(t *testing.T) {
	older, newer := releases[v060], releases[v070]
	type runs map[build][]string // the entries of each run
	for _, tt := range []struct {
		name string
		runs runs
		want string
	}{
		{"added", runs{older: {"a"}, newer: {"a b"}, current: {"a b c"}}, ""},
		{"removed", runs{older: {"a b", "a b"}, newer: {"a b c", "a b c"}, current: {"a"}}, "b c"},
		{"transient", runs{older: {"a b", "a c"}, newer: {"a"}, current: {"a"}}, ""},
		{"transient in only one release", runs{older: {"a b", "a"}, newer: {"a b", "a b"}, current: {"a"}}, "b"},
		{"sometimes missing now", runs{older: {"a b", "a b"}, newer: {"a b"}, current: {"a", "a b"}}, "b"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			lost := lostEntries([]build{older, newer}, func(b build) set {
				if len(tt.runs[b]) == 0 {
					t.Fatalf("%s ran too often", b.name)
				}
				found := set{}
				for name := range strings.FieldsSeq(tt.runs[b][0]) {
					found[name] = true
				}
				tt.runs[b] = tt.runs[b][1:]
				return found
			})
			if got := strings.Join(lost, " "); got != tt.want {
				t.Errorf("got %q; want %q", got, tt.want)
			}
		})
	}
}
