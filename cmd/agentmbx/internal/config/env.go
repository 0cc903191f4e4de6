package config

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/relay/util/input"
	"github.com/agentmbx/agentmbx/relay/util/lazyregexp"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

// checkedPrefixes start the variables that belong to this program. Other versions and
// tests use other MBX_ variables.
var checkedPrefixes = []string{"MBX_RELAY_", "MBX_BACKUP_", "MBX_DRILL_", "MBX_ADMIN_", "MBX_METRIC", "MBX_ALERT", "MBX_EVIDENCE", "MBX_DATABASE"}

// CheckHostVariables refuses unknown relay and account variables.
func CheckHostVariables() error {
	prefixes := append([]string{"MBX_ACCOUNT_"}, checkedPrefixes...)
	isChecked := func(variable string) bool {
		name, _, _ := strings.Cut(variable, "=")
		return hasPrefix(name, prefixes)
	}
	if !slices.ContainsFunc(os.Environ(), isChecked) {
		return nil // the usual case does not build the table of settings
	}
	return joinFaults(unknownVariables(declaredSettings(), prefixes))
}

// unknownVariables finds mistyped variables, which would otherwise be ignored.
func unknownVariables(table []Setting, prefixes []string) (faults []Fault) {
	known := knownVariables(table)
	for _, name := range variablesExcept(known) {
		if hasPrefix(name, prefixes) {
			meant, _ := suggestName(input.Trim(name), known)
			faults = append(faults, Fault{error: fmt.Errorf("%s is not a known setting: did you mean %s? See docs/reference/settings.md, or unset it", input.QuoteKey(name), meant)})
		}
	}
	return faults
}

func settingVariables(table []Setting) (names []string) {
	for _, st := range table {
		names = append(names, st.variableNames()...)
	}
	return names
}

func knownVariables(table []Setting) (names []string) {
	for _, v := range otherVariables {
		names = append(names, v.name)
	}
	return append(names, settingVariables(table)...)
}

// variablesExcept returns the variables that are not known, blank or service links.
func variablesExcept(known []string) (names []string) {
	for _, v := range os.Environ() {
		name, text, _ := strings.Cut(v, "=")
		if input.Trim(text) != "" && !slices.Contains(known, name) && !isServiceLink(name, text) {
			names = append(names, name)
		}
	}
	return names
}

func hasPrefix(name string, prefixes []string) bool {
	// The first name in an environment file may start with a byte order mark.
	name = input.Trim(name)
	return slices.ContainsFunc(prefixes, func(p string) bool { return strings.HasPrefix(name, p) })
}

// suggestName returns the known name that typed most likely means, and whether it resembles typed.
func suggestName(typed string, known []string) (meant string, near bool) {
	similar := slices.DeleteFunc(slices.Clone(known), func(name string) bool { return !resembles(typed, name) })
	if len(similar) > 0 {
		return closestName(typed, similar), true
	}
	longer := slices.DeleteFunc(slices.Clone(known), func(name string) bool { return !hasWordsOf(name, typed) })
	if len(longer) > 0 {
		return slices.MinFunc(longer, func(a, b string) int { return len(a) - len(b) }), true
	}
	return closestName(typed, known), false
}

// bareName returns a variable's name without MBX_ and RELAY_.
func bareName(name string) string {
	return strings.TrimPrefix(strings.TrimPrefix(name, "MBX_"), "RELAY_")
}

// hasWordsOf reports whether known has every word of typed, as MBX_BACKUP_KEEP_DAILY has those of MBX_KEEP_DAILY.
// A single word must be its first, because a name such as MBX_TOKEN may be another program's.
func hasWordsOf(known, typed string) bool {
	words, wanted := strings.Split(known, "_"), strings.Split(bareName(typed), "_")
	if len(wanted) == 1 {
		return strings.HasPrefix(bareName(known), wanted[0]+"_")
	}
	return !slices.ContainsFunc(wanted, func(word string) bool { return !slices.Contains(words, word) })
}

// resembles reports whether two names differ only by RELAY_ and up to two adjacent
// characters. Short names must be closer, or MBX_BIN would resemble MBX_RELAY_BIND.
func resembles(typed, known string) bool {
	difference := func(a, b string) int { return max(len(a), len(b)) - commonAffixLen(a, b) }
	return min(difference(typed, known), difference(bareName(typed), bareName(known))) <= min(2, len(bareName(typed))/4)
}

// closestName returns the known name that shares the longest prefix and suffix with name.
func closestName(name string, known []string) string {
	return slices.MaxFunc(known, func(a, b string) int { return commonAffixLen(name, a) - commonAffixLen(name, b) })
}

// commonAffixLen returns the total length of the common prefix and suffix of a and b.
func commonAffixLen(a, b string) int {
	n, prefix, suffix := min(len(a), len(b)), 0, 0
	for prefix < n && a[prefix] == b[prefix] {
		prefix++
	}
	for prefix+suffix < n && a[len(a)-1-suffix] == b[len(b)-1-suffix] {
		suffix++
	}
	return prefix + suffix
}

var serviceLinkPattern = lazyregexp.New(`^\w+_(SERVICE_(HOST|PORT(_\w+)?)=|PORT_\d+_(TCP|UDP|SCTP)(_PROTO|_PORT|_ADDR)?=|PORT=(tcp|udp|sctp)://)`)

// isServiceLink reports whether Kubernetes set a variable for a Service such as mbx-relay.
func isServiceLink(name, text string) bool {
	return serviceLinkPattern().MatchString(name + "=" + text)
}

// readSecret reads a variable or the file that its _FILE form names. It removes the
// variable from the environment, so that child processes and /proc do not show it.
func (r *Reader) readSecret(st Setting) (entry, error) {
	name := st.Env[0]
	if text := os.Getenv(name); text != "" {
		r.secrets[name] = input.Trim(text)
		_ = os.Unsetenv(name) // fails only for a malformed name
		scrubEnvironment(name)
	}
	file := os.Getenv(name + "_FILE")
	switch {
	case input.Trim(file) == "" || st.noFile:
		return entry{text: r.secrets[name], source: source{kind: "env", name: name}}, nil
	case r.secrets[name] != "":
		return entry{}, fmt.Errorf("%s and %[1]s_FILE are both set: unset one", name)
	}
	text, err := readSecretFile(file)
	if err != nil {
		return entry{}, fmt.Errorf("%s_FILE: %w", name, err)
	}
	return entry{text: text, source: source{kind: "env", name: name + "_FILE", valueFile: file}}, nil
}

func readSecretFile(file string) (string, error) {
	file, err := input.Path(file)
	if err != nil {
		return "", err
	}
	info, err := os.Stat(file)
	if err != nil {
		return "", errors.Unwrap(err) // without the path, which may be the secret itself
	}
	if err := safefile.Check(info, file, file); err != nil {
		return "", err
	}
	b, err := safefile.Read(file, maxSettingsFile)
	text := trimDocument(string(input.Text(b)))
	if err == nil && text == "" {
		err = fmt.Errorf("%s is empty", file)
	}
	return text, err
}

// environmentReader reads settings that have no flags and no file.
func environmentReader() *Reader { return &Reader{cmd: &cobra.Command{}, secrets: map[string]string{}} }

// LogFormat returns the value of MBX_LOG_FORMAT.
func LogFormat() (format string, err error) {
	err = joinFaults(environmentReader().parseValues([]Setting{logFormat(&format)}))
	return format, err
}
