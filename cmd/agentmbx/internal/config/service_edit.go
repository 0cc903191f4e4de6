package config

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/input"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

// OtherSource returns where the last read found the setting of a variable, unless that is the
// relay's own variables: the service's environment file, or else the process's environment. It
// returns "" for a setting that has its default.
func (r *Reader) OtherSource(variable string) string {
	i := slices.IndexFunc(declaredSettings(), func(st Setting) bool { return st.Env[0] == variable })
	from := r.sources[declaredSettings()[i].name()]
	isOwn := from.kind == "env"
	if r.IsService() {
		isOwn = from.file == ServiceEnvFile
	}
	switch {
	case from.kind == "default", isOwn && from.valueFile == "":
		return ""
	case from.kind == "env" && from.valueFile == "":
		return from.name + " in this shell's environment"
	}
	return from.String()
}

// EnvFile is an environment file of systemd that is being edited. Edits keep its comments and its
// other variables.
type EnvFile struct {
	path  string
	saved string   // the text when it was read
	parts []string // each is an assignment, which may span lines, or any other line
}

// ReadEnvFile reads the file at path, which may be a link or be missing. It refuses a file with a
// malformed line, because an unclosed quote could swallow an added one.
func ReadEnvFile(path string) (*EnvFile, error) {
	if _, err := os.Lstat(path); errors.Is(err, fs.ErrNotExist) {
		return &EnvFile{path: path}, nil
	}
	path, err := filepath.EvalSymlinks(path)
	if err != nil {
		return nil, err
	}
	file, err := safefile.Read(path, maxEnvFile)
	if err != nil {
		return nil, err
	}
	if _, errs := parseEnvFile(path, file, asSystemd); len(errs) > 0 {
		return nil, errkind.Usage(errors.Join(errs...))
	}
	text := strings.ReplaceAll(string(input.Text(file)), "\r", "\n")
	if text != "" && !strings.HasSuffix(text, "\n") {
		text += "\n"
	}
	f := &EnvFile{path: path, saved: text}
	for text != "" {
		_, _, rest, err := parseEnvLine(text, asSystemd)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", path, err)
		}
		f.parts, text = append(f.parts, text[:len(text)-len(rest)]), rest
	}
	return f, nil
}

func parsePart(part string) (name, value string) {
	name, value, _, _ = parseEnvLine(part, asSystemd) // ReadEnvFile has checked it
	return name, value
}

// Variables returns the variables that are not blank.
func (f *EnvFile) Variables() map[string]string {
	variables := map[string]string{}
	for _, part := range f.parts {
		if name, value := parsePart(part); name != "" {
			variables[name] = input.Trim(value)
		}
	}
	maps.DeleteFunc(variables, func(_, value string) bool { return value == "" })
	return variables
}

// Set gives a variable a value. An earlier value that the new one does not contain stays as a comment,
// because it may be the only copy of a key.
func (f *EnvFile) Set(variable, value string) {
	if f.Variables()[variable] == value {
		return
	}
	for i, part := range f.parts {
		switch name, old := parsePart(part); {
		case name != variable:
		case strings.Contains(value, input.Trim(old)):
			f.parts[i] = ""
		default:
			f.parts[i] = "# " + strings.ReplaceAll(strings.TrimSuffix(part, "\n"), "\n", "\n# ") + "\n"
		}
	}
	if strings.HasSuffix(strings.Join(f.parts, ""), "\\\n") { // the last line would continue into the new one
		f.parts = append(f.parts, "\n")
	}
	f.parts = append(f.parts, formatEnvLine(variable, value))
}

// Delete removes every assignment of a variable.
func (f *EnvFile) Delete(variable string) {
	f.parts = slices.DeleteFunc(f.parts, func(part string) bool {
		name, _ := parsePart(part)
		return name == variable
	})
}

// Save replaces the file in one step, and keeps its owner and mode. Without an edit, it only makes
// the file durable, which an interrupted Save may not have done. Callers must exclude each other.
func (f *EnvFile) Save() error {
	text, dir := strings.Join(f.parts, ""), filepath.Dir(f.path)
	if text == f.saved {
		return safefile.Sync(dir)
	}
	if len(text) > maxEnvFile {
		return fmt.Errorf("%s would be over %d bytes: remove its old comments", f.path, maxEnvFile)
	}
	info, err := os.Stat(f.path)
	if errors.Is(err, fs.ErrNotExist) {
		return safefile.Write(f.path, []byte(text), false)
	} else if err != nil {
		return err
	}
	// A fixed name, so that the next Save removes the copy of the keys that a crash leaves.
	name := filepath.Join(dir, "."+filepath.Base(f.path)+".partial")
	if err := os.Remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	tmp, err := os.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	owner := info.Sys().(*syscall.Stat_t)
	// Other users get no access to a new key, even if they had it to the old file.
	if err := errors.Join(tmp.Chown(int(owner.Uid), int(owner.Gid)), tmp.Chmod(info.Mode().Perm()&0o770)); err != nil {
		return errors.Join(err, tmp.Close(), os.Remove(name))
	}
	return safefile.WriteVia(tmp, f.path, []byte(text), true)
}
