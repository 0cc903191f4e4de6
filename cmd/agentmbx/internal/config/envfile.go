package config

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/agentmbx/agentmbx/relay/input"
	"github.com/agentmbx/agentmbx/relay/safefile"
)

// storeEnvFile holds a relay's variables in the store's folder.
const storeEnvFile = "agentmbx.env"

// maxEnvFile is twice what Linux allows for one variable.
const maxEnvFile = 256 << 10

// Values follow systemd's EnvironmentFile: quoted parts, which may span lines, and then
// unquoted text, in which a backslash escapes any character. Nothing is expanded.
const (
	envQuoted   = `(?:'([^']*)'|"((?:\\.|[^"\\])*)")[ \t]*`
	envUnquoted = `(?:\\.|[^\\\n'" \t])(?:[ \t]*(?:\\.|[^\\\n \t]))*`
)

var (
	envAssignment  = regexp.MustCompile(`(?s)^[ \t]*([A-Za-z_]\w*)[ \t]*=[ \t]*(?P<quoted>(?:` + envQuoted + `)*)(?P<rest>` + envUnquoted + `)?[ \t]*(?:\n|$)`)
	envQuotedPart  = regexp.MustCompile(`(?s)` + envQuoted)
	envEscape      = regexp.MustCompile(`\\(?:\n|(.))`)
	envQuoteEscape = regexp.MustCompile("\\\\(?:\n|([\"\\\\`$]))")
	envSpecial     = regexp.MustCompile("[\"\\\\`$]")
)

// parseEnvFile returns the variables of an environment file, and an error for each line
// that it skipped. Errors never quote a line, which may hold a secret.
func parseEnvFile(path string, file []byte) (vars map[string]entry, errs []error) {
	vars = map[string]entry{}
	for text, line := strings.ReplaceAll(string(input.Text(file)), "\r", "\n"), 1; text != ""; {
		first, rest, _ := strings.Cut(text, "\n")
		if m := envAssignment.FindStringSubmatch(text); m != nil {
			var value strings.Builder
			for _, part := range envQuotedPart.FindAllStringSubmatch(m[envAssignment.SubexpIndex("quoted")], -1) {
				value.WriteString(part[1] + envQuoteEscape.ReplaceAllString(part[2], "$1"))
			}
			value.WriteString(envEscape.ReplaceAllString(m[envAssignment.SubexpIndex("rest")], "$1"))
			vars[m[1]] = entry{value.String(), source{kind: "file", name: m[1], file: path, key: &yaml.Node{Line: line}}}
			rest = text[len(m[0]):]
		} else if first = strings.TrimSpace(first); first != "" && first[0] != '#' && first[0] != ';' && len(errs) < maxFileErrors {
			errs = append(errs, fmt.Errorf("%s:%d: expected NAME=value, without export and with any quotes closed", path, line))
		}
		text, line = rest, line+strings.Count(text[:len(text)-len(rest)], "\n")
	}
	return vars, errs
}

// formatEnvLine returns an assignment that systemd, sh and parseEnvFile read alike.
func formatEnvLine(name, value string) string {
	if input.ShellQuote(value) != value {
		value = `"` + envSpecial.ReplaceAllString(value, `\$0`) + `"`
	}
	return name + "=" + value + "\n"
}

// readStoreEnv returns the variables in the store's folder. The file holds keys, so it must
// be private, and it may name only settings.
func (r *Reader) readStoreEnv(storeDir string) (map[string]entry, []error) {
	path := filepath.Join(storeDir, storeEnvFile)
	_, statErr := os.Lstat(path)
	neverFound := statErr != nil && path != r.lastEnvFile
	if storeDir == "" || neverFound {
		return nil, nil // readFile reports an inaccessible folder
	}
	r.lastEnvFile = path // a reload must not reset the settings of a file that has vanished
	var file []byte
	info, err := os.Stat(path)
	if err == nil {
		err = safefile.Check(info, path, path)
	}
	if err == nil {
		file, err = safefile.Read(path, maxEnvFile)
	}
	if errors.Is(err, fs.ErrPermission) {
		err = fmt.Errorf("%w: give the file to the relay's user, and run the command as that user", err)
	}
	if err != nil {
		return nil, []error{fmt.Errorf("read settings: %w", err)}
	}
	vars, errs := parseEnvFile(path, file)
	if len(vars) == 0 { // the relay would start without its key, and open to anyone
		errs = append(errs, fmt.Errorf("%s sets no variable: put your copy back, or remove the file", path))
	}
	known := settingVariables(declaredSettings()[1:]) // all but the store's folder
	for name, e := range vars {
		if len(errs) >= maxFileErrors {
			break
		}
		if !slices.Contains(known, name) {
			errs = append(errs, fmt.Errorf("%s:%d: this file cannot set that variable: did you mean %s?", path, e.key.Line, closestName(name, known)))
		} else if st, _ := findSetting(func(st Setting) bool { return st.Env[0] == name }); st.protects && isBlank(st, e.text) {
			errs = append(errs, fmt.Errorf("%s:%d: %s is empty: set it, or remove the line", path, e.key.Line, name))
		}
	}
	return vars, errs
}

// applyEnvFile lets the variables of an environment file override the settings file.
func (r *Reader) applyEnvFile(vars map[string]entry) (errs []error) {
	for _, st := range declaredSettings() {
		names := slices.DeleteFunc(slices.Clone(st.variableNames()), func(name string) bool { return isBlank(st, vars[name].text) })
		if len(names) == 0 {
			continue
		}
		e := vars[names[0]]
		var err error
		if st.secret && len(names) > 1 {
			err = fmt.Errorf("%s is also set: remove one", names[1])
		} else if st.secret && e.name != st.Env[0] {
			e.valueFile = e.text
			e.text, err = readSecretFile(e.text)
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", e.source, err))
			continue
		}
		r.file[st.name()] = e
	}
	return errs
}

// readEnvFiles applies the store's environment file, and then the service's.
func (r *Reader) readEnvFiles(storeDir string) (faults []Fault) {
	if r.file == nil {
		r.file = map[string]entry{}
	}
	vars, errs := r.readStoreEnv(storeDir)
	errs = append(errs, r.applyEnvFile(vars)...)
	for _, err := range append(errs, r.applyService(storeDir)...) {
		faults = append(faults, Fault{error: err})
	}
	return faults
}
