package railwaysetup

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/input"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// KeyFile is the operator's copy of a key.
type KeyFile struct {
	Path   string
	Exists bool
	text   string
}

// LoadKeys fills in the keys that c sets, and returns their files. A key comes from its file or
// from given, or else is generated. Nothing is written.
func (c Changes) LoadKeys(given config.Settings) (files []KeyFile, err error) {
	key, keyErr := wire.GenerateKey()
	identity, _, identityErr := backup.GenerateIdentity(false)
	if err := errors.Join(keyErr, identityErr); err != nil {
		return nil, err
	}
	for _, k := range []struct {
		name, given, generated string
		normalise              func([]byte) (string, error)
	}{
		{EnvKey, given.Key, key.Seed(), normaliseKey},
		{EnvIdentity, given.AgeIdentity, identity, normaliseIdentity},
	} {
		v := c.find(k.name)
		if v == nil {
			continue
		}
		if v.Value, err = k.normalise([]byte(cmp.Or(k.given, k.generated))); err != nil {
			return nil, errkind.Usage(fmt.Errorf("%s: %w", k.name, err))
		}
		saved, err := readKeyFile(v.File, k.normalise)
		if err != nil {
			return nil, err
		}
		if saved != "" && k.given != "" && saved != v.Value {
			return nil, errkind.Refused(fmt.Errorf("%s%s and %s are different keys: unset the variable, or choose another file", nothingChanged, k.name, v.File))
		}
		v.Value = cmp.Or(saved, v.Value)
		files = append(files, KeyFile{Path: v.File, Exists: saved != "", text: v.Value})
	}
	if v := c.find(EnvRecipient); v != nil && v.Value == "" {
		s, err := config.ParseVariables(map[string]string{EnvIdentity: c.Values()[EnvIdentity]})
		if err != nil {
			return nil, err
		}
		v.Value = s.AgeRecipient
	}
	return files, nil
}

// readKeyFile returns "" if the file does not exist.
func readKeyFile(path string, normalise func([]byte) (string, error)) (string, error) {
	file, err := safefile.Read(path, 1<<16)
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	} else if err != nil {
		return "", errkind.Usage(err)
	}
	text, err := normalise(file)
	if err != nil {
		return "", errkind.Usage(fmt.Errorf("%s: %w; correct the file, or move it away to get a new key", path, err))
	}
	return text, nil
}

func normaliseKey(file []byte) (string, error) {
	key, err := wire.ParseKeyFile([]byte(input.Value(file)))
	if err != nil {
		return "", errors.New("not a relay key") // err may quote a part of it
	}
	return key.Seed(), nil
}

func normaliseIdentity(file []byte) (string, error) {
	ids, err := backup.ParseIdentities("the value", file)
	var lines []string
	for _, id := range ids {
		lines = append(lines, fmt.Sprint(id))
	}
	return strings.Join(lines, "\n"), err
}

// Save excludes the file from uploads and commits, and creates it unless it exists.
func (f KeyFile) Save() error {
	if err := Ignore(f.Path); err != nil || f.Exists {
		return err
	}
	tmp, err := os.CreateTemp(filepath.Dir(f.Path), ".init-*.partial")
	if err == nil {
		err = safefile.WriteVia(tmp, f.Path, []byte(f.text+"\n"), false)
	}
	if err != nil {
		return fmt.Errorf("save %s: %w", f.Path, err)
	}
	return nil
}

// Ignore excludes a file or folder from uploads and commits.
func Ignore(path string) error {
	for _, list := range []string{".railwayignore", ".gitignore"} {
		if err := ignoreFile(path, list); err != nil {
			return fmt.Errorf("add %s to %s: %w", path, list, err)
		}
	}
	return nil
}

// ignoreFile adds a file under the working directory to the named ignore list beside it.
func ignoreFile(path, list string) error {
	folder, folderErr := os.Getwd()
	path, pathErr := filepath.Abs(path)
	if err := errors.Join(folderErr, pathErr); err != nil || !strings.HasPrefix(path, folder+"/") {
		return err
	}
	list = filepath.Join(filepath.Dir(path), list)
	old, err := safefile.Read(list, 1<<20)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	entry := "/" + regexp.MustCompile(`[\\*?\[ ]`).ReplaceAllString(filepath.Base(path), `\$0`)
	lines := strings.Split(string(input.Text(old)), "\n")
	if slices.Contains(lines, entry) || slices.Contains(lines, "*"+filepath.Ext(path)) {
		return nil
	}
	if lines[len(lines)-1] != "" {
		entry = "\n" + entry
	}
	file, err := os.OpenFile(list, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o644)
	if err != nil {
		return err
	}
	_, err = fmt.Fprintln(file, entry)
	return errors.Join(err, file.Close())
}
