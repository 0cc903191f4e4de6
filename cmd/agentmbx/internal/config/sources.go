package config

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/agentmbx/agentmbx/admin/workflow"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/lazyregexp"
)

// Given returns the flags and variables that set any of keys in the last read.
func (r *Reader) Given(keys ...string) (names []string) {
	for _, key := range keys {
		if from := r.sources[key]; from.kind == "flag" || from.kind == "env" {
			names = append(names, from.name)
		}
	}
	return names
}

// overrideWarnings returns a warning for each value that was given, but that the last read did not use.
// The warnings name no value, which may be a secret.
func (r *Reader) overrideWarnings() (warnings []string) {
	for _, st := range declaredSettings() {
		for _, unused := range r.unused[st.name()] {
			warnings = append(warnings, fmt.Sprintf("%s is ignored, because %s overrides it", unused, r.sources[st.name()]))
		}
	}
	return warnings
}

// Warnings returns a warning for each overridden value, and for each setting in s that has no effect.
func (r *Reader) Warnings(s Settings) []string {
	return slices.Concat(r.overrideWarnings(), s.waitingMailWarnings(), s.ageKeyWarnings())
}

// Describe lists s, which the last read returned.
func (r *Reader) Describe(s Settings) (list []workflow.Setting) {
	const mask = "********"
	for _, st := range s.Table() {
		from := r.sources[st.name()]
		e := workflow.Setting{Key: st.name(), Variable: st.Env[0], Value: st.value.String(), Source: from.kind, Origin: from.name, Secret: st.secret, Reloadable: st.reloadable}
		for _, unused := range r.unused[st.name()] {
			e.Overrides = append(e.Overrides, unused.String())
		}
		if from.key != nil {
			e.Origin = fmt.Sprintf("%s:%d", from.file, from.key.Line)
		}
		switch base, _, query := strings.Cut(e.Value, "?"); {
		case st.secret && st.value.isZero():
			e.Value = ""
		case st.secret:
			e.Value = mask
		case strings.Contains(e.Value, "://") && strings.Contains(e.Value, "@"): // may hold a password
			e.Value = mask
		case query && strings.Contains(base, "://"):
			e.Value = base + "?" + mask
		}
		list = append(list, e)
	}
	return list
}

var variableName = lazyregexp.New(`\bMBX_\w+`)

// AddSources adds to each line of err where its settings come from, if that is a file.
// A line names a setting by its variable, or by starting with its key. Only these
// released names are matched, never the wording around them.
func (r *Reader) AddSources(err error) error {
	if err == nil {
		return nil
	}
	lines := strings.Split(err.Error(), "\n")
	for i, line := range lines {
		named := variableName().FindAllString(line, -1)
		for _, st := range declaredSettings() {
			from := r.sources[st.name()]
			isNamed := slices.Contains(named, st.Env[0]) || strings.HasPrefix(line, st.Key+": ")
			isFromFile := from.kind == "file" || from.name == st.Env[0]+"_FILE"
			if isNamed && isFromFile {
				lines[i] += fmt.Sprintf(" (see %s)", from)
			}
		}
	}
	return errkind.With(errkind.Of(err), errors.New(strings.Join(lines, "\n")))
}
