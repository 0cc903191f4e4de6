package config

import (
	"errors"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/relay/input"
	"github.com/agentmbx/agentmbx/relay/safefile"
)

// checkedPrefixes start the variables that belong to this program. Other versions and
// tests use other MBX_ variables.
var checkedPrefixes = []string{"MBX_RELAY_", "MBX_BACKUP_", "MBX_DRILL_", "MBX_ADMIN_", "MBX_METRIC", "MBX_ALERT", "MBX_EVIDENCE", "MBX_DATABASE"}

// CheckHostVariables refuses unknown relay and account variables.
func CheckHostVariables() error {
	return joinFaults(unknownVariables(declared(), append([]string{"MBX_ACCOUNT_"}, checkedPrefixes...)))
}

// unknownVariables finds mistyped variables, which would otherwise be ignored.
func unknownVariables(table []Setting, prefixes []string) (faults []Fault) {
	var known []string
	for _, v := range otherVariables {
		known = append(known, v.name)
	}
	for _, st := range table {
		known = append(known, st.variables()...)
	}
	for _, v := range os.Environ() {
		name, text, _ := strings.Cut(v, "=")
		// The first name in an environment file may start with a byte order mark.
		ours := slices.ContainsFunc(prefixes, func(p string) bool { return strings.HasPrefix(input.Trim(name), p) })
		if ours && input.Trim(text) != "" && !slices.Contains(known, name) && !serviceLink(name, text) {
			faults = append(faults, Fault{error: fmt.Errorf("%.100q is not a known setting: did you mean %s? See docs/settings.md, or unset it", name, closest(input.Trim(name), known))})
		}
	}
	return faults
}

// closest returns the known name that shares the longest prefix and suffix with name.
func closest(name string, known []string) string {
	shared := func(other string) int {
		n, prefix, suffix := min(len(name), len(other)), 0, 0
		for prefix < n && name[prefix] == other[prefix] {
			prefix++
		}
		for prefix+suffix < n && name[len(name)-1-suffix] == other[len(other)-1-suffix] {
			suffix++
		}
		return prefix + suffix
	}
	return slices.MaxFunc(known, func(a, b string) int { return shared(a) - shared(b) })
}

var serviceLinkForm = regexp.MustCompile(`^\w+_(SERVICE_(HOST|PORT(_\w+)?)=|PORT_\d+_(TCP|UDP|SCTP)(_PROTO|_PORT|_ADDR)?=|PORT=(tcp|udp|sctp)://)`)

// serviceLink reports whether Kubernetes set a variable for a Service such as mbx-relay.
func serviceLink(name, text string) bool { return serviceLinkForm.MatchString(name + "=" + text) }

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
		return entry{r.secrets[name], source{kind: "env", name: name}}, nil
	case r.secrets[name] != "":
		return entry{}, fmt.Errorf("%s and %[1]s_FILE are both set: unset one", name)
	}
	text, err := readSecretFile(file)
	if err != nil {
		return entry{}, fmt.Errorf("%s_FILE: %w", name, err)
	}
	return entry{text, source{kind: "env", name: name + "_FILE"}}, nil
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
	text := input.Trim(string(input.Text(b)))
	if err == nil && text == "" {
		err = fmt.Errorf("%s is empty", file)
	}
	return text, err
}

// fromEnvironment fills settings that have no flags and no file.
func fromEnvironment(table ...Setting) []Fault {
	return (&Reader{cmd: &cobra.Command{}, secrets: map[string]string{}}).fill(table)
}

// LogFormat returns the value of MBX_LOG_FORMAT.
func LogFormat() (format string, err error) {
	err = joinFaults(fromEnvironment(logFormat(&format)))
	return format, err
}
