package config

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

// Set overrides a setting in later reads. name is the setting's key or, if it has none, its
// variable. Errors call the value origin.
func (r *Reader) Set(name, text, origin string) {
	r.overrides[name] = entry{text: text, source: source{kind: "flag", name: origin}}
}

// IsSet reports whether the last read found a setting, instead of using its default.
func (r *Reader) IsSet(name string) bool { return r.sources[name].kind != "default" }

// SavedFile is a settings file that [Reader.PlanSave] has prepared.
type SavedFile struct {
	Path    string
	content []byte
}

// PlanSave returns the files from which a later command reads s, the result of the last
// read, without flags or variables. Settings that can be reloaded go into the settings file.
// The last file is the environment file, which has the keys. PlanSave refuses if a file
// exists with other contents.
func (r *Reader) PlanSave(s Settings) (files []SavedFile, err error) {
	env := SavedFile{r.envFileOf(s), []byte("# The keys and settings of an agentmbx relay. Keep a copy on another machine.\n")}
	reloadable := map[string]any{}
	for _, st := range s.Table()[1:] { // all but the store's folder
		from, text := r.sources[st.name()], r.texts[st.name()]
		if f, isText := st.value.(field[string]); isText {
			text = *f.to // a path is now absolute
		}
		inSettingsFile := from.file == r.lastFile && from.file != ""
		staysInEnvFile := st.reloadable && from.file == env.Path
		saved := inSettingsFile || staysInEnvFile
		switch {
		case from.kind == "default" || from.kind == "platform" || text == "" || saved:
		case text == r.defaultOf(st) && !st.protects && len(r.unused[st.name()]) == 0: // it would override a later edit of another file
		case st.isForOneStart():
		case strings.HasPrefix(st.Key, "s3.") && s.BackupURL == "": // meant for another program
		case st.value.syntax().section:
			var section any
			err = errors.Join(err, yaml.Unmarshal([]byte(text), &section))
			reloadable[st.Key] = section
		case st.reloadable:
			reloadable[st.Key] = text
		case !isEnvText(text):
			return nil, errkind.Usage(fmt.Errorf("%s has bytes that are not text: give it as UTF-8", from))
		default:
			env.content = append(env.content, formatEnvLine(st.Env[0], text)...)
		}
	}
	if err != nil {
		return nil, errors.New("alerts: the settings cannot be saved as YAML") // err may quote a secret
	}
	if len(reloadable) > 0 {
		f := SavedFile{Path: cmp.Or(r.lastFile, filepath.Join(s.StoreDir, backup.ConfigFile))}
		if f.content, err = yaml.Marshal(reloadable); err != nil {
			return nil, err
		}
		files = append(files, f)
	}
	files = append(files, env)
	for i, f := range files {
		old, err := safefile.Read(f.Path, maxSettingsFile)
		if err == nil && bytes.Equal(r.withoutDefaults(old), r.withoutDefaults(f.content)) {
			files[i].content = old
			continue
		}
		if err == nil || errors.Is(err, safefile.ErrTooLarge) {
			return nil, existsError(f.Path)
		}
	}
	return files, nil
}

func (r *Reader) envFileOf(s Settings) string {
	if r.IsService() {
		return ServiceEnvFile
	}
	return filepath.Join(s.StoreDir, storeEnvFile)
}

// WasSaved reports whether s, the result of the last read, may come from an earlier "relay init".
func (r *Reader) WasSaved(s Settings) bool {
	_, err := os.Lstat(r.envFileOf(s))
	hasSavedVariables := r.IsSet(EnvRequireStore) && s.Key != "" // a supervisor may set only the former
	return err == nil || hasSavedVariables
}

// isForOneStart reports whether a setting asks for something that must not be repeated.
func (st Setting) isForOneStart() bool {
	return slices.Contains([]string{"init", "restore_from", "MBX_RELAY_RESTORE_FORCE", EnvRekeyFrom}, st.name())
}

// withoutDefaults removes from an environment file the defaults that an earlier version saved.
func (r *Reader) withoutDefaults(file []byte) []byte {
	for _, st := range declaredSettings() {
		file = bytes.Replace(file, []byte("\n"+formatEnvLine(st.Env[0], r.defaultOf(st))), []byte("\n"), 1)
	}
	return file
}

func existsError(path string) error {
	return errkind.Refused(fmt.Errorf("%s exists with other settings, and was not changed: edit it, or move it away and run this command again", path))
}

// WriteInitFile is safefile.Write for a file of "relay init". Under root, it gets its folder's owner.
func WriteInitFile(path string, data []byte, replace bool) error {
	tmp, err := safefile.CreateTemp(filepath.Dir(path), ".init-*.partial")
	if err != nil {
		return err
	}
	return safefile.WriteVia(tmp, path, data, replace)
}

// Save writes private files, and replaces none. Under root, a file gets its folder's owner.
func Save(storeDir string, files []SavedFile) error {
	if err := sqlite.MakeFolder(storeDir); err != nil {
		return err
	}
	for _, f := range files {
		err := WriteInitFile(f.Path, f.content, false)
		if errors.Is(err, fs.ErrExist) {
			if old, err := safefile.Read(f.Path, maxSettingsFile); err != nil {
				return fmt.Errorf("%s exists, and was not changed: %w", f.Path, err)
			} else if bytes.Equal(old, f.content) {
				continue // from an earlier run
			}
			return existsError(f.Path)
		}
		if err != nil {
			return fmt.Errorf("save %s: %w", f.Path, err)
		}
	}
	return nil
}
