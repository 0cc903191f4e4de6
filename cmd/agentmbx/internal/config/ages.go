package config

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/input"
)

// findAmbiguousAges returns Settings.AmbiguousAges for the last read.
func (r *Reader) findAmbiguousAges() string {
	var lines []string
	for _, st := range declaredSettings() {
		if !st.value.syntax().deletes {
			continue
		}
		if _, err := input.Age(r.texts[st.name()]); errors.Is(err, input.ErrMinutesOrMonths) {
			lines = append(lines, fmt.Sprintf("%s: %v", r.sources[st.name()].name, err))
		}
	}
	return strings.Join(lines, "\n")
}

// CheckAges returns a usage error if an age that decides what is deleted has an ambiguous unit. A
// relay starts despite it, and deletes nothing by that setting.
func (s Settings) CheckAges() error { return s.CheckNewAges(Settings{}) }

// CheckNewAges is like CheckAges, but accepts the ages that a running relay already has, so that
// they do not prevent a reload of other settings.
func (s Settings) CheckNewAges(running Settings) error {
	var errs []error
	known := strings.Split(running.AmbiguousAges, "\n")
	for line := range strings.SplitSeq(s.AmbiguousAges, "\n") {
		if line != "" && !slices.Contains(known, line) {
			errs = append(errs, errors.New(line))
		}
	}
	return errkind.Usage(errors.Join(errs...))
}
