package config

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"syscall"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/input"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

// The names in docs/install/agentmbx-relay.service.
const (
	serviceStoreDir = "/var/lib/agentmbx-relay"
	ServiceEnvFile  = "/etc/agentmbx/relay.env"
)

// service is the relay that systemd runs on this machine.
type service struct {
	user     *user.User
	storeDir string
	vars     map[string]entry
	err      error   // the environment file is unreadable
	skipped  []error // malformed lines in that file, which systemd also skips
	selected bool    // the last read was for its store
}

// findService returns the installed service, or nil. Only root can read its variables.
func findService() *service {
	if os.Geteuid() != 0 {
		return nil
	}
	return installedService()
}

// installedService is findService for any user. It assumes the default store's folder if the
// environment file is unreadable.
func installedService() *service {
	if _, err := os.Stat(filepath.Dir(ServiceEnvFile)); err != nil {
		return nil
	}
	u, err := user.Lookup(cmdutil.ServiceUser)
	if err != nil {
		return nil
	}
	s := &service{user: u}
	file, err := safefile.Read(ServiceEnvFile, maxEnvFile)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		s.err = fmt.Errorf("read settings: %w", err)
	}
	s.vars, s.skipped = parseEnvFile(ServiceEnvFile, file, asSystemd)
	s.storeDir = filepath.Clean(cmp.Or(s.vars["MBX_RELAY_DIR"].text, serviceStoreDir))
	return s
}

// defaultStoreDir returns the service's folder instead of own, unless root has a relay there.
func (r *Reader) defaultStoreDir(own string) string {
	if entries, _ := os.ReadDir(own); len(entries) == 0 && r.service() != nil {
		return r.service().storeDir
	}
	return own
}

// applyService applies the service's variables if storeDir is its store.
func (r *Reader) applyService(storeDir string) []error {
	s := r.service()
	if s == nil {
		return nil
	}
	s.selected = storeDir == s.storeDir
	if !s.selected {
		return nil
	} else if s.err != nil {
		return []error{s.err}
	}
	for _, err := range s.skipped {
		r.cmd.PrintErrf("agentmbx: warning: %v; the line is ignored\n", err)
	}
	s.skipped = nil
	errs, settings := r.applyEnvFile(s.vars), settingVariables(declaredSettings())
	for name, e := range s.vars {
		if known := knownVariables(declaredSettings()); hasPrefix(name, checkedPrefixes) && !slices.Contains(known, name) && input.Trim(e.text) != "" {
			errs = append(errs, fmt.Errorf("%s:%d: %s is not a known setting: did you mean %s?", e.file, e.key.Line, input.QuoteKey(name), closestName(name, known)))
		} else if !slices.Contains(settings, name) && os.Getenv(name) == "" {
			// Other variables, such as HTTPS_PROXY, are read from the environment.
			if err := os.Setenv(name, e.text); err != nil {
				errs = append(errs, fmt.Errorf("%s: %w", e.source, err))
			}
		}
	}
	return errs
}

// applyUnit gives the service's commands the setting that its unit gives the relay.
func (r *Reader) applyUnit(s *Settings) {
	if !r.noFiles && r.IsService() && !r.IsSet(EnvRequireStore) {
		s.RequireStore, r.sources[EnvRequireStore] = true, source{kind: "default", name: "(from the systemd unit)"}
	}
}

// IsService reports whether the last read found the settings of the installed service.
func (r *Reader) IsService() bool { return r.service() != nil && r.service().selected }

// BecomeServiceUser gives up root if the settings are the installed service's and its user
// owns the store's folder. The process then has the same access to files as the service.
func (r *Reader) BecomeServiceUser() error {
	if r.service() == nil {
		return nil
	}
	s, _ := r.ReadAll() // the caller's own read reports the errors
	info, err := os.Stat(s.StoreDir)
	if !r.IsService() || err != nil {
		return nil
	}
	u, uid := r.service().user, int(info.Sys().(*syscall.Stat_t).Uid)
	if u.Uid != strconv.Itoa(uid) {
		return nil
	}
	ids, err := u.GroupIds()
	var groups []int
	for _, id := range append([]string{u.Gid}, ids...) {
		gid, parseErr := strconv.Atoi(id)
		groups, err = append(groups, gid), cmp.Or(err, parseErr)
	}
	if err == nil {
		groupsErr := syscall.Setgroups(groups)
		gidErr := syscall.Setgid(groups[0])
		uidErr := syscall.Setuid(uid)
		err = cmp.Or(groupsErr, gidErr, uidErr)
	}
	if err != nil {
		return fmt.Errorf("switch to the user %s: %w", cmdutil.ServiceUser, err)
	}
	return nil
}

// StartCommand returns the command that starts the relay of these settings, for use in hints.
func (s Settings) StartCommand() string {
	return display.Advice(s.startCommand(installedService()), "railway redeploy")
}

// RekeyCommand returns the command that gives a stopped relay's store a new key, for use in hints.
func (s Settings) RekeyCommand() string {
	if installed := installedService(); installed != nil && installed.storeDir == filepath.Clean(s.StoreDir) && s.DatabaseURL == "" {
		return "sudo agentmbx relay rekey --relay-key"
	}
	return "agentmbx relay rekey --store-dir " + input.ShellQuote(s.StoreDir)
}

// CreateCommand returns the next step towards a relay that has no store yet: "relay init",
// unless that has already saved its settings.
func (s Settings) CreateCommand() string {
	return display.Advice(s.createCommand(installedService()), "railway variable set MBX_RELAY_INIT=1")
}

func (s Settings) createCommand(installed *service) string {
	isService := installed != nil && installed.storeDir == filepath.Clean(s.StoreDir)
	_, err := os.Lstat(filepath.Join(s.StoreDir, storeEnvFile))
	switch {
	case err == nil, isService && installed.vars["MBX_RELAY_AUTHORITY"].text != "":
		return s.startCommand(installed)
	case isService:
		return "sudo agentmbx relay init"
	}
	return "agentmbx relay init --store-dir " + input.ShellQuote(s.StoreDir)
}

func (s Settings) startCommand(installed *service) string {
	switch {
	case installed != nil && installed.storeDir == filepath.Clean(s.StoreDir):
		return "sudo systemctl start agentmbx-relay"
	case s.DatabaseURL != "":
		return "agentmbx relay serve"
	}
	return "agentmbx relay serve --store-dir " + input.ShellQuote(s.StoreDir)
}

// ServiceHint returns how a user other than root reaches the installed service, or "".
func ServiceHint() string {
	if _, err := os.Stat(ServiceEnvFile); os.Geteuid() == 0 || errors.Is(err, fs.ErrNotExist) {
		return ""
	}
	return "to reach the agentmbx-relay service, run the command with sudo; "
}
