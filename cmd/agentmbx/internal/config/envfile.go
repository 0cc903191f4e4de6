package config

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"unicode/utf8"

	"go.yaml.in/yaml/v3"

	"github.com/agentmbx/agentmbx/relay/util/input"
	"github.com/agentmbx/agentmbx/relay/util/lazyregexp"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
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
	envAssignment  = lazyregexp.New(`(?s)^[ \t]*([A-Za-z_]\w*)[ \t]*=[ \t]*(?P<quoted>(?:` + envQuoted + `)*)(?P<rest>` + envUnquoted + `)?[ \t]*(?:\n|$)`)
	envQuotedPart  = lazyregexp.New(`(?s)` + envQuoted)
	envEscape      = lazyregexp.New(`\\(?:\n|(.))`)
	envQuoteEscape = lazyregexp.New("\\\\(?:\n|([\"\\\\`$]))")
	envName        = lazyregexp.New(`^[A-Za-z_]\w*[ \t]*=`)
	envExport      = lazyregexp.New(`^[ \t]*export[ \t]+`)
	envComment     = lazyregexp.New(`[^\\ \t][ \t]+#(\D|$)`) // not as in "/mnt/disk #2"
	envExpansion   = lazyregexp.New(`^"?\$(\{[A-Z_]\w*\}|[A-Z_]+|[A-Z][A-Z0-9]*_[A-Z0-9_]+|\(.+\))"?$`)
	envHome        = lazyregexp.New(`^"?\$\{?HOME\}?"?$`) // input.Path expands it
	envSecondName  = lazyregexp.New(`(^|[ \t])(MBX|AWS)_[A-Z0-9_]+=`)
	envSpecial     = lazyregexp.New("[\"\\\\`$]")
)

// envDialect says how to read an environment file.
type envDialect int

const (
	asSystemd envDialect = iota // for a file that systemd reads too
	asWritten                   // also accepts "export", and a comment after a value
)

// parseEnvFile returns the variables of an environment file, and an error for each line
// that it skipped. Errors never quote a line, which may hold a secret.
func parseEnvFile(path string, file []byte, dialect envDialect) (vars map[string]entry, errs []error) {
	vars = map[string]entry{}
	for text, line := strings.ReplaceAll(string(input.Text(file)), "\r", "\n"), 1; text != ""; {
		if dialect == asWritten {
			text = text[len(envExport().FindString(text)):]
		}
		name, value, rest, err := parseEnvLine(text, dialect)
		if err != nil && len(errs) < maxFileErrors {
			errs = append(errs, fmt.Errorf("%s:%d: %w", path, line, err))
		} else if name != "" {
			e := entry{text: value, source: source{kind: "file", name: name, file: path, key: &yaml.Node{Line: line}}}
			earlier := vars[name]
			earlier.hides = earlier.hides[:min(len(earlier.hides), 2)] // bounds the work for a file that repeats a name
			vars[name] = e.over(earlier)
		}
		text, line = rest, line+strings.Count(text[:len(text)-len(rest)], "\n")
	}
	return vars, errs
}

// parseEnvLine parses the assignment at the start of text. name is "" for any other line.
func parseEnvLine(text string, dialect envDialect) (name, value, rest string, err error) {
	first, rest, _ := strings.Cut(text, "\n")
	m := envAssignment().FindStringSubmatch(text)
	switch first = strings.TrimSpace(first); {
	case first == "" || first[0] == '#' || first[0] == ';':
		return "", "", rest, nil
	case m == nil && envExport().MatchString(first):
		return "", "", rest, errors.New("expected NAME=value, without export")
	case m == nil && envName().MatchString(first):
		return "", "", rest, errors.New("a quote is not closed, or the file ends in a backslash")
	case m == nil:
		return "", "", rest, errors.New("expected NAME=value")
	}
	name, rest = m[1], text[len(m[0]):]
	quoted, unquoted := m[envAssignment().SubexpIndex("quoted")], m[envAssignment().SubexpIndex("rest")]
	if dialect == asWritten {
		before := strings.TrimSuffix(strings.TrimRight(m[0], " \t\n"), unquoted)
		unquoted = withoutComment(unquoted, strings.TrimRight(before, " \t") != before)
		switch whole := strings.TrimSpace(quoted) + unquoted; {
		case envExpansion().MatchString(whole) && !envHome().MatchString(whole):
			return "", "", rest, errors.New("variables and commands are not expanded: write the value itself, or put it in single quotes")
		case envSecondName().MatchString(unquoted) && !strings.HasPrefix(unquoted, "{"):
			return "", "", rest, errors.New("there is a second setting on this line: start each on a new line")
		}
	}
	for _, part := range envQuotedPart().FindAllStringSubmatch(quoted, -1) {
		value += part[1] + envQuoteEscape().ReplaceAllString(part[2], "$1")
	}
	value += envEscape().ReplaceAllString(unquoted, "$1")
	if !isEnvText(value) {
		return "", "", rest, errors.New("the value has bytes that are not text: save the file as UTF-8")
	}
	return name, value, rest, nil
}

// isEnvText reports whether a value is UTF-8 text, or else the name of an existing file, so that data
// under such a name stays reachable.
func isEnvText(value string) bool {
	// RuneError also matches invalid bytes, and is what input.Text makes of invalid UTF-16.
	if !strings.ContainsRune(value, utf8.RuneError) && !strings.ContainsRune(value, 0) {
		return true
	}
	_, err := os.Lstat(value)
	return err == nil
}

// withoutComment removes a comment from the unquoted end of a value. A "#" in a JSON document
// or in the name of an existing file does not start one.
func withoutComment(value string, followsSpace bool) string {
	if followsSpace && strings.HasPrefix(value, "#") {
		return ""
	}
	start := 0
	if strings.HasPrefix(value, "{") {
		start = max(0, strings.LastIndexByte(value, '}'))
	}
	at := envComment().FindStringIndex(value[start:])
	if at == nil {
		return value
	}
	if _, err := os.Lstat(value); err == nil {
		return value
	}
	_, size := utf8.DecodeRuneInString(value[start+at[0]:]) // the last character of the value
	return value[:start+at[0]+size]
}

// formatEnvLine returns an assignment that systemd, sh and parseEnvFile read alike.
func formatEnvLine(name, value string) string {
	if input.ShellQuote(value) != value {
		value = `"` + envSpecial().ReplaceAllString(value, `\$0`) + `"`
	}
	return name + "=" + value + "\n"
}

// readStoreEnv returns the variables in the store's folder. The file holds keys, so it must
// be private, and it may name only settings.
func (r *Reader) readStoreEnv(storeDir string) (map[string]entry, []error) {
	path := filepath.Join(storeDir, storeEnvFile)
	_, statErr := os.Lstat(path)
	isAbsent := errors.Is(statErr, fs.ErrNotExist) || errors.Is(statErr, syscall.ENOTDIR) || errors.Is(statErr, fs.ErrPermission)
	neverFound := isAbsent && path != r.lastEnvFile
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
	vars, errs := parseEnvFile(path, file, asWritten)
	if len(vars) == 0 { // the relay would start without its key, and open to anyone
		errs = append(errs, fmt.Errorf("%s sets no variable: put your copy back, or remove the file", path))
	}
	known := settingVariables(declaredSettings()[1:]) // all but the store's folder
	for name, e := range vars {
		if len(errs) >= maxFileErrors {
			break
		}
		if !slices.Contains(known, name) {
			errs = append(errs, fmt.Errorf("%s:%d: this file cannot set that variable: %s", path, e.key.Line, adviceForVariable(name, known)))
		} else if st, _ := findSetting(func(st Setting) bool { return st.Env[0] == name }); st.protects && isBlank(st, e.text) {
			errs = append(errs, fmt.Errorf("%s:%d: %s is empty: set it, or remove the line", path, e.key.Line, name))
		}
	}
	return vars, errs
}

// adviceForVariable says what to do with a variable that is not a setting in the store's folder.
func adviceForVariable(name string, known []string) string {
	meant, near := suggestName(strings.ToUpper(name), known)
	mayBeMeant := near || hasPrefix(name, checkedPrefixes)
	switch {
	case mayBeMeant && !slices.Contains(knownVariables(declaredSettings()), name):
		return "did you mean " + meant + "?"
	case name == declaredSettings()[0].Env[0]:
		return "the file is in the store's folder, so remove the line"
	}
	return "it holds only the settings in docs/reference/settings.md; set others, such as HTTPS_PROXY, in the relay's environment"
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
		earlier := r.file[st.name()]
		for _, name := range slices.Backward(names[1:]) {
			earlier = vars[name].over(earlier)
		}
		r.file[st.name()] = e.over(earlier)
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
