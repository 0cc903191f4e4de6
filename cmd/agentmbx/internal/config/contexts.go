package config

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/user"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/gofrs/flock"
	"go.yaml.in/yaml/v3"

	"github.com/agentmbx/agentmbx/admin/api"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/ssh"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/input"
	"github.com/agentmbx/agentmbx/relay/util/lazyregexp"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

// EnvContext is the variable that selects a context.
const EnvContext = "MBX_CONTEXT"

// Context says how to reach a relay: by URL, by SSH or by its store's folder. Paths are absolute.
type Context struct {
	Name      string `yaml:"name" json:"name"`
	URL       string `yaml:"url,omitempty" json:"url,omitempty"`
	TokenFile string `yaml:"token_file,omitempty" json:"token_file,omitempty"`
	CAFile    string `yaml:"ca_file,omitempty" json:"ca_file,omitempty"`
	StoreDir  string `yaml:"store_dir,omitempty" json:"store_dir,omitempty"`

	// A version without SSH contexts refuses these keys. The folder has its own, so that nothing can
	// take it for one on this machine.
	SSH         string `yaml:"ssh,omitempty" json:"ssh,omitempty"`
	Sudo        bool   `yaml:"sudo,omitempty" json:"sudo,omitempty"`
	SSHStoreDir string `yaml:"ssh_store_dir,omitempty" json:"ssh_store_dir,omitempty"`
}

// Server returns the server of a context that uses SSH.
func (c Context) Server() ssh.Server {
	return ssh.Server{Destination: c.SSH, Sudo: c.Sudo, StoreDir: c.SSHStoreDir}
}

// RemoteURL returns the URL of the relay's admin API or its SSH server, or "" for a local store.
func (c Context) RemoteURL() string {
	if c.SSH != "" {
		return c.Server().Location()
	}
	return c.URL
}

// Location returns the relay's URL or its store's folder.
func (c Context) Location() string { return cmp.Or(c.RemoteURL(), c.StoreDir) }

// contextName is too short for a token.
var contextName = lazyregexp.New(`^[\pL\pN][\pL\pN._-]{0,39}$`)

// Check validates c without reading its files. Its errors quote no value.
func (c Context) Check() error {
	switch {
	case !contextName().MatchString(c.Name):
		return errors.New("a context requires a name of up to 40 letters, digits, dots, hyphens or underscores")
	case c.SSH != "" && c.URL+c.TokenFile+c.CAFile != "":
		return errors.New("a context with an SSH destination takes no URL, token file or CA file")
	case c.SSH != "" && c.StoreDir != "":
		return errors.New("a context with an SSH destination names the server's folder in ssh_store_dir")
	case c.SSH != "":
		return c.Server().Check()
	case c.Sudo, c.SSHStoreDir != "":
		return errors.New("sudo and a folder on the server require an SSH destination")
	case (c.URL == "") == (c.StoreDir == ""), (c.URL == "") != (c.TokenFile == ""), c.URL == "" && c.CAFile != "":
		return errors.New("a context requires either an SSH destination, a URL and a token file, or only a store's folder")
	case c.URL != "":
		return api.CheckURL(c.URL)
	}
	return nil
}

// Contexts is the content of a contexts file. Current may name a context that was removed.
type Contexts struct {
	Current string    `yaml:"current,omitempty"`
	List    []Context `yaml:"contexts"`
}

// Find returns the context with the given name.
func (cs Contexts) Find(name string) (Context, error) {
	if i := slices.IndexFunc(cs.List, func(c Context) bool { return c.Name == name }); i >= 0 {
		return cs.List[i], nil
	}
	return Context{}, errkind.NotFound(fmt.Errorf("there is no context %s: see agentmbx relay context list", cmdutil.QuoteValue(name)))
}

const contextsFile = "agentmbx/contexts.yaml"

// contextsPath returns the user's contexts file, or "" if the user has no home.
func contextsPath() string {
	for _, dir := range []string{os.Getenv("XDG_CONFIG_HOME"), filepath.Join(os.Getenv("HOME"), ".config")} {
		if filepath.IsAbs(dir) {
			return filepath.Join(dir, contextsFile)
		}
	}
	return ""
}

// ReadContexts returns the user's contexts, or none if there is no file. The file decides
// where tokens are sent, so it is refused if another user can read or replace it.
func ReadContexts() (Contexts, error) {
	path := contextsPath()
	switch _, err := os.Lstat(path); {
	case errors.Is(err, fs.ErrNotExist), errors.Is(err, syscall.ENOTDIR):
		return Contexts{}, nil
	case errors.Is(err, fs.ErrPermission) && !ownsHome():
		return Contexts{}, nil // a service user that inherited another user's HOME
	}
	fileErr := checkOwn(path, 0o077)
	folderErr := checkOwn(filepath.Dir(path), 0o022)
	if err := cmp.Or(fileErr, folderErr); err != nil {
		return Contexts{}, err
	}
	b, err := safefile.Read(path, maxSettingsFile)
	if err != nil {
		return Contexts{}, fmt.Errorf("read the contexts: %w", err)
	}
	return parseContexts(path, b)
}

// ownsHome reports whether HOME is a folder of this user.
func ownsHome() bool {
	home, err := os.Stat(os.Getenv("HOME"))
	return err == nil && isOwn(home)
}

func isOwn(info fs.FileInfo) bool { return int(info.Sys().(*syscall.Stat_t).Uid) == os.Geteuid() }

// checkOwn requires that this user owns path, and that it has none of the forbidden permissions.
func checkOwn(path string, forbidden fs.FileMode) error {
	switch info, err := os.Stat(path); {
	case err != nil:
		return fmt.Errorf("read the contexts: %w", err)
	case !isOwn(info):
		return errkind.Refused(fmt.Errorf("%s belongs to another user: run the command as that user, or give --store-dir or --url", path))
	case info.Mode()&forbidden != 0:
		return errkind.Refused(fmt.Errorf("other users have access to %s: check its content, then run chmod go= %s", path, input.ShellQuote(path)))
	}
	return nil
}

// SudoUserHasContext reports whether the user who ran sudo has a current context, or an
// invalid contexts file.
func SudoUserHasContext() bool {
	u, err := user.Lookup(os.Getenv("SUDO_USER"))
	if err != nil {
		return false
	}
	b, err := safefile.Read(filepath.Join(u.HomeDir, ".config", contextsFile), maxSettingsFile)
	if err != nil { // only root can read it
		return !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, syscall.ENOTDIR) && !errors.Is(err, fs.ErrPermission)
	}
	cs, err := parseContexts("", b)
	isInvalid := len(b) > 0 && err != nil
	return isInvalid || cs.Current != ""
}

// UpdateContexts applies change to the user's contexts. Unless dryRun is set, it replaces
// the file atomically, under a lock that other commands wait for.
func UpdateContexts(ctx context.Context, dryRun bool, change func(*Contexts) error) error {
	path := contextsPath()
	if path == "" {
		return errkind.Usage(errors.New("there is no folder for contexts: set HOME or XDG_CONFIG_HOME"))
	}
	if !dryRun {
		dir := filepath.Dir(path)
		mkdirErr := os.MkdirAll(dir, 0o700)
		ownerErr := checkOwn(dir, 0o022)
		syncErr := safefile.SyncParents(dir)
		if err := cmp.Or(mkdirErr, ownerErr, syncErr); err != nil {
			return err
		}
		lock := flock.New(path + ".lock")
		if _, err := lock.TryLockContext(ctx, 10*time.Millisecond); err != nil {
			return fmt.Errorf("lock %s: %w", path, err)
		}
		defer lock.Close()
	}
	cs, err := ReadContexts()
	if err == nil {
		err = change(&cs)
	}
	if err != nil {
		return err
	}
	b, err := yaml.Marshal(cs)
	if err == nil {
		_, err = parseContexts(path, b) // never write a file that the next command refuses
	}
	if err != nil || dryRun {
		return err
	}
	if target, err := filepath.EvalSymlinks(path); err == nil {
		path = target
	}
	return safefile.Write(path, b, true)
}

// parseContexts parses a contexts file. Its error has the line, but no text from the file.
func parseContexts(path string, b []byte) (cs Contexts, _ error) {
	f := &parsedFile{path: path}
	root := f.readDocument(b)
	if root == nil { // a truncated file must not select the local store
		f.errorf(&yaml.Node{Line: 1}, "the file is empty: restore it or remove it")
	}
	top := f.readFields(root, "current", "contexts")
	cs.Current = f.readText(top["current"])
	if cs.Current != "" && !contextName().MatchString(cs.Current) {
		f.errorf(top["current"], "expected the name of a context")
	}
	if list := top["contexts"]; list != nil && list.Kind == yaml.SequenceNode {
		for _, n := range list.Content {
			v := f.readFields(n, "name", "url", "token_file", "ca_file", "store_dir", "ssh", "sudo", "ssh_store_dir")
			c := Context{
				Name: f.readText(v["name"]), StoreDir: f.readPath(v["store_dir"]),
				URL: f.readText(v["url"]), TokenFile: f.readPath(v["token_file"]), CAFile: f.readPath(v["ca_file"]),
				SSH: f.readText(v["ssh"]), Sudo: f.readBool(v["sudo"]), SSHStoreDir: f.readText(v["ssh_store_dir"]),
			}
			if err := c.Check(); err != nil {
				f.errorf(n, "%v", err)
			} else if _, err := cs.Find(c.Name); err == nil {
				f.errorf(n, "an earlier context has the same name")
			}
			cs.List = append(cs.List, c)
		}
	} else if list != nil && !isNull(list) {
		f.errorf(list, `expected a list whose entries start with "- name:"`)
	}
	return cs, errkind.Usage(cmp.Or(f.errs...))
}

// readFields returns the values of a mapping, which may have each of keys once. n may be nil.
func (f *parsedFile) readFields(n *yaml.Node, keys ...string) map[string]*yaml.Node {
	if n == nil {
		return nil
	} else if n.Kind != yaml.MappingNode {
		f.errorf(n, `expected key: value, such as "%s: prod"`, keys[0])
		return nil
	}
	values := map[string]*yaml.Node{}
	for pair := range slices.Chunk(n.Content, 2) {
		key := strings.ReplaceAll(strings.ToLower(pair[0].Value), "-", "_")
		if !slices.Contains(keys, key) {
			f.errorf(pair[0], "unknown key: expected one of %s", strings.Join(keys, ", "))
		} else if values[key] != nil {
			f.errorf(pair[0], "%s is set twice", key)
		}
		values[key] = cmp.Or(pair[1].Alias, pair[1])
	}
	return values
}

func (f *parsedFile) readText(n *yaml.Node) string {
	if n == nil || isNull(n) {
		return ""
	} else if n.Kind != yaml.ScalarNode {
		f.errorf(n, "expected a single value")
	}
	return input.Trim(n.Value)
}

func (f *parsedFile) readBool(n *yaml.Node) (value bool) {
	if n != nil && n.Decode(&value) != nil { // its error would quote the text
		f.errorf(n, "expected true or false")
	}
	return value
}

func (f *parsedFile) readPath(n *yaml.Node) string {
	if f.readText(n) == "" {
		return ""
	}
	path, err := input.Path(n.Value)
	if err != nil || !filepath.IsAbs(path) {
		f.errorf(n, "expected a path that starts with / or ~/")
	}
	return path
}
