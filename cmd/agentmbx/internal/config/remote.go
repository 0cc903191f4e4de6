package config

import (
	"slices"
	"strings"
)

// IgnoreFiles makes later reads skip this machine's settings files, for a relay that runs elsewhere.
func (r *Reader) IgnoreFiles() { r.noFiles = true }

// GivenVariables returns the settings that the last read found in flags or [Reader.Set], and
// those in the environment, by variable. It omits those that apply only to this machine or to
// one start. s is the result of that read.
func (r *Reader) GivenVariables(s Settings) (flags, environment map[string]string) {
	flags, environment = map[string]string{}, map[string]string{}
	for _, st := range s.Table() {
		name, text := st.Env[0], r.texts[st.name()]
		if f, isText := st.value.(field[string]); isText && *f.to != "" {
			text = *f.to
		}
		if st.Key == "s3.endpoint" {
			name = "AWS_ENDPOINT_URL" // the other name would hide a later change of bucket
		}
		switch kind := r.sources[st.name()].kind; {
		case st.value.syntax().path, st.Key == "port", st.Key == "bind", st.isForOneStart():
		case strings.HasPrefix(st.Key, "s3.") && s.BackupURL == "": // meant for another program
		case kind == "flag":
			flags[name] = text
		case kind == "env":
			environment[name] = text
		}
	}
	return flags, environment
}

// ParseVariables returns the settings of a relay on another machine that has these variables.
// It skips those that name a file there.
func ParseVariables(variables map[string]string) (Settings, error) {
	r := environmentReader()
	r.noFiles, r.onlyOverrides, r.overrides = true, true, map[string]entry{}
	r.service = func() *service { return nil }
	r.Set("store_dir", "/nonexistent", "the store's folder")
	for _, st := range declaredSettings() {
		for _, name := range slices.Backward(st.Env) {
			if !st.value.syntax().path && !isBlank(st, variables[name]) {
				r.Set(st.name(), variables[name], name)
			}
		}
	}
	return r.Read()
}

// IsSecret reports whether a variable's value must never be shown.
func IsSecret(variable string) bool {
	return slices.ContainsFunc(declaredSettings(), func(st Setting) bool { return st.secret && st.Env[0] == variable })
}

// VariableOf returns the main variable of the setting with this key.
func VariableOf(key string) string {
	table := declaredSettings()
	return table[slices.IndexFunc(table, func(st Setting) bool { return st.Key == key })].Env[0]
}
