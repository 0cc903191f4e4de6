// Package config reads settings from flags, the environment and a YAML file.
package config

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/pflag"
	"github.com/spf13/viper"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/railway"
	"github.com/agentmbx/agentmbx/relay"
)

// Settings is everything a relay can be told, filled and checked once by
// (*Reader).read. A flag wins over the environment, that over the
// settings file, that over the default; a platform has defaults of its own.
type Settings struct {
	// StoreDir is the folder of the store, absolute. Flag --store-dir;
	// MBX_RELAY_DIR; file store_dir (only in a --config file); default on Railway
	// the volume, RAILWAY_VOLUME_MOUNT_PATH, else ~/.local/share/agentmbx-relay.
	StoreDir string

	// Port is the TCP port to listen on, 0 for any free one. Flag --port;
	// MBX_RELAY_PORT, else PORT; file port; default 7374.
	Port int

	// Bind is the address to listen on, an IP address or a host name. Flag
	// --bind; MBX_RELAY_BIND; file bind; default 127.0.0.1.
	Bind string

	// TrustProxy says which header of a proxy names the client: "" for none,
	// "xff", "cloudflare" or "real-ip". 1 and true mean xff, 0 and false none.
	// Flag --trust-proxy[=MODE]; MBX_RELAY_TRUST_PROXY; file trust_proxy.
	TrustProxy string

	// PublicURL is where hosts reach the relay, without a slash at its end; ""
	// when not known. Flag --public-url; MBX_RELAY_PUBLIC_URL; file public_url.
	PublicURL string

	// LogFormat is "text" or "json". MBX_LOG_FORMAT; file log_format; default
	// text.
	LogFormat string

	// Accounts says who may enrol.
	Accounts AccountSettings

	// BackupDir is the folder of the backups, absolute. Flag --backup-dir;
	// MBX_BACKUP_DIR; file backup.dir; default backups in the store's folder.
	BackupDir string

	// BackupSchedule and DrillSchedule say when a backup is taken and when one
	// is drilled: five fields of cron in UTC, or "off". MBX_BACKUP_SCHEDULE,
	// MBX_DRILL_SCHEDULE; file backup.schedule, drill.schedule; default every
	// day at 03:17, every Sunday at 04:43.
	BackupSchedule, DrillSchedule string

	// BackupKeep is how many verified backups are kept. MBX_BACKUP_KEEP; file
	// backup.keep; default 7.
	BackupKeep int

	// AgeRecipient encrypts backups to one or more age recipients; "" leaves
	// them plain. MBX_BACKUP_AGE_RECIPIENT; file backup.age_recipient.
	AgeRecipient string

	// AgeIdentityFile opens encrypted backups for the scheduled drill.
	// MBX_BACKUP_AGE_IDENTITY_FILE; file backup.age_identity_file.
	AgeIdentityFile string

	// RestoreFrom is a backup that serve restores before it starts, once for
	// each path. MBX_RELAY_RESTORE_FROM; file restore_from.
	RestoreFrom string

	// Admin opens the operator's desk over TCP.
	Admin AdminSettings

	// Platform is for a relay on a platform.
	Platform PlatformSettings

	// Metrics says who gets the relay's metrics.
	Metrics MetricsSettings

	// Alerts says who is told of what.
	Alerts AlertSettings

	// Evidence says whether the relay writes down what it does.
	Evidence OwnEvidence

	// Limits bounds what the relay takes and holds. Each is
	// MBX_RELAY_LIMIT_<NAME> and, in the file, a key under limits. The days of
	// retention are also MBX_RELAY_RETENTION_DAYS, which wins.
	Limits relay.Limits
}

const (
	settingsFile    = "agentmbx.yaml" // looked for in the store dir
	maxSettingsFile = 1 << 20
)

// A setting is one row of the table that drives flags, environment, file and
// checks.
type setting struct {
	Key  string   // its name in the file, with dots between levels
	flag string   // its flag, "" for none
	Env  []string // its variables; the first that is not empty counts
	doc  string   // what it is for: help text of the flag, a line of docs/settings.md
	def  string
	kind kind
	want string             // what set accepts, for people
	set  func(string) error // takes the value over; its error is not shown
	// secret: a value that is refused may be a secret in the wrong place.
	secret bool
}

// kind says what a setting may look like in YAML.
type kind int

const (
	text     kind = iota
	number        // a whole number
	mode          // a text, a whole number or a boolean
	yesno         // a boolean, or 1 or 0
	document      // settings of its own below it; JSON in a variable
)

// errValue is what every set answers to a value it does not take: what it
// does take stands in the setting's want.
var errValue = errors.New("not a value of this setting")

// Table lists every setting, pointing into s.
func (s *Settings) Table() []setting {
	home, err := os.UserHomeDir()
	storeDir := ""
	if err == nil {
		storeDir = filepath.Join(home, ".local", "share", "agentmbx-relay")
	}
	rows := []setting{
		{Key: "store_dir", flag: "store-dir", Env: []string{"MBX_RELAY_DIR"},
			doc: "`folder` of the store", def: storeDir, want: "a folder", set: SetDir(&s.StoreDir)},
		{Key: "port", flag: "port", Env: []string{"MBX_RELAY_PORT", "PORT"},
			doc: "TCP `port` to listen on, 0 for any free one", def: "7374", kind: number, want: "0 to 65535", set: SetPort(&s.Port)},
		{Key: "bind", flag: "bind", Env: []string{"MBX_RELAY_BIND"},
			doc: "`address` to listen on", def: "127.0.0.1", want: "an IP address or a host name, without a port", set: SetBind(&s.Bind)},
		{Key: "trust_proxy", flag: "trust-proxy", Env: []string{"MBX_RELAY_TRUST_PROXY"},
			doc: "which header of a proxy names the client, by `mode`: xff (the last entry of X-Forwarded-For), cloudflare or real-ip", kind: mode,
			want: "xff, cloudflare or real-ip", set: setTrustProxy(&s.TrustProxy)},
		{Key: "public_url", flag: "public-url", Env: []string{"MBX_RELAY_PUBLIC_URL"},
			doc: "`URL` where hosts reach this relay", want: "an http or https URL without user, query and fragment", set: SetURL(&s.PublicURL)},
		{Key: "backup.dir", flag: "backup-dir", Env: []string{"MBX_BACKUP_DIR"},
			doc: "`folder` of the backups (default backups in the store's folder)", want: "a folder", set: SetDir(&s.BackupDir)},
		{Key: "backup.schedule", Env: []string{"MBX_BACKUP_SCHEDULE"}, doc: "when a backup is taken", def: "17 3 * * *", want: wantSchedule, set: setSchedule(&s.BackupSchedule)},
		{Key: "backup.keep", Env: []string{"MBX_BACKUP_KEEP"}, doc: "how many verified backups stay", def: "7", kind: number, want: "1 to 1000", set: setRange(&s.BackupKeep, 1, 1000)},
		{Key: "backup.age_recipient", Env: []string{"MBX_BACKUP_AGE_RECIPIENT"}, doc: "encrypt backups to these; keep the identity elsewhere",
			want: "age recipients (age1…), with commas between them", set: setRecipients(&s.AgeRecipient)},
		{Key: "backup.age_identity_file", Env: []string{"MBX_BACKUP_AGE_IDENTITY_FILE"}, doc: "age identity that opens them for the scheduled drill, which takes a fresh copy without it",
			want: "a file", set: SetDir(&s.AgeIdentityFile)},
		{Key: "drill.schedule", Env: []string{"MBX_DRILL_SCHEDULE"}, doc: "when a restore is rehearsed", def: "43 4 * * 0", want: wantSchedule, set: setSchedule(&s.DrillSchedule)},
		{Key: "restore_from", Env: []string{"MBX_RELAY_RESTORE_FROM"}, doc: "backup that the next start restores, once for each path", want: "a file", set: SetDir(&s.RestoreFrom)},
		{Key: "log_format", Env: []string{"MBX_LOG_FORMAT"}, doc: "text on stderr, or JSON on stdout", def: "text", want: "text or json", set: SetOneOf(&s.LogFormat, "text", "json")},
	}
	return slices.Concat(rows, accountSettings(&s.Accounts), adminSettings(&s.Admin), metricsSettings(&s.Metrics), alertSettings(&s.Alerts), ownEvidenceSettings(&s.Evidence), platformSettings(&s.Platform), limitSettings(&s.Limits))
}

// Reader reads the settings of one command. It has a viper of its
// own: two commands, or two tests, share nothing.
type Reader struct {
	v     *viper.Viper
	flags *pflag.FlagSet

	platform  map[string]railway.Default // by key; filled by read
	documents map[string]string          // of the file, JSON by key; filled by read
}

// Bind gives a command the named settings as flags, and --config; the
// other settings reach it through environment and file. The command calls
// read once its flags are parsed.
func Bind(flags *pflag.FlagSet, names ...string) *Reader {
	r := &Reader{v: viper.New(), flags: flags}
	flags.String("config", "", "settings `file`, instead of "+settingsFile+" in the store dir")
	for _, st := range new(Settings).Table() {
		for _, name := range names {
			if name != st.flag {
				continue
			}
			flags.String(name, st.def, st.doc)
			f := flags.Lookup(name)
			switch st.kind {
			case mode:
				f.NoOptDefVal = "xff"
			case yesno:
				f.NoOptDefVal = "1"
			}
			if home, err := os.UserHomeDir(); err == nil {
				if rest, ok := strings.CutPrefix(st.def, home+"/"); ok {
					f.DefValue = "~/" + rest // in the help, which is the same for everybody
				}
			}
			_ = r.v.BindPFlag(st.Key, f) // fails only for a flag that is nil
		}
		r.v.SetDefault(st.Key, st.def)
		_ = r.v.BindEnv(append([]string{st.Key}, st.Env...)...) // fails only without a key
	}
	return r
}

// Read fills the settings and checks them. Every error is a usage error that
// names the flag, variable or key the bad value came from.
func (r *Reader) Read() (Settings, error) {
	s, faults := r.ReadAll()
	if len(faults) > 0 {
		return Settings{}, cmdutil.Usage(faults[0].error)
	}
	return s, nil
}

// Fault is why a setting cannot be used.
type Fault struct {
	error
	Flag bool // it was given on this command line
}

// ReadAll is read for whoever goes on with what is wrong: it answers every fault, and
// such a setting is what it is when nobody sets it.
func (r *Reader) ReadAll() (s Settings, faults []Fault) {
	table := s.Table()
	if err := checkEnvironment(table, os.Environ()); err != nil {
		faults = append(faults, Fault{error: err})
	}
	r.platform = platformDefaults()
	for key, d := range r.platform {
		r.v.SetDefault(key, d.Value)
	}
	file, err := r.readFile(table)
	if err != nil {
		faults = append(faults, Fault{err, r.flags.Changed("config")})
	}
	for _, st := range table {
		value := r.value(st)
		if value == "" && st.def == "" && r.source(st, file) == "" {
			if st.Key == "store_dir" { // no home folder to put one in
				faults = append(faults, Fault{error: errors.New("no folder for the store: set --store-dir or MBX_RELAY_DIR")})
			}
			continue
		}
		if st.set(value) != nil {
			shown := cmdutil.QuoteValue(value)
			if st.secret {
				shown = "refused (not shown, it may be a token)"
			}
			from := r.source(st, file)
			faults = append(faults, Fault{fmt.Errorf("%s is %s: want %s", from, shown, st.want), strings.HasPrefix(from, "--")})
			_ = st.set(cmp.Or(r.platform[st.Key].Value, st.def)) // which it takes, or there is none
		}
		if st.Key == alertsKey {
			s.Alerts.from = r.source(st, file)
		}
	}
	if s.Evidence.On() && s.Evidence.Sink == ToClickHouse && s.Evidence.ClickHouse == "" {
		faults = append(faults, Fault{error: errors.New(ownClickHouseEnv + " is missing: MBX_EVIDENCE_SINK is clickhouse")})
	}
	_, _ = TakeSecret(alertsEnv), TakeSecret(ownClickHouseEnv) // they are in s
	if s.BackupDir == "" {
		s.BackupDir = filepath.Join(s.StoreDir, "backups")
	}
	return s, faults
}

// checkedPrefixes begin the variables that are the relay's alone. Not all of MBX_ is:
// hosts have variables there, so have other versions, and tests.
var checkedPrefixes = []string{"MBX_RELAY_", "MBX_BACKUP_", "MBX_DRILL_", "MBX_ADMIN_", "MBX_METRIC", "MBX_ALERT", "MBX_EVIDENCE"}

// checkEnvironment refuses a variable of the relay's that is no setting: a
// mistyped limit would be in force by its default, and nobody would know.
func checkEnvironment(table []setting, environ []string) error {
	known := make(map[string]bool)
	for _, v := range otherVariables {
		known[v.name] = true
	}
	for _, st := range table {
		for _, name := range st.Env {
			known[name] = true
		}
	}
	for _, v := range environ {
		name, value, _ := strings.Cut(v, "=")
		ours := slices.ContainsFunc(checkedPrefixes, func(p string) bool { return strings.HasPrefix(name, p) })
		if ours && value != "" && !known[name] {
			return fmt.Errorf("%.100q is no setting of this version: unset it, or see docs/settings.md", name)
		}
	}
	return nil
}

// readFile reads the settings file, checks its shape against the table, and
// hands it to viper. It returns the path, or "" when there is no file.
func (r *Reader) readFile(table []setting) (path string, err error) {
	path, _ = r.flags.GetString("config")
	given := r.flags.Changed("config")
	if !given {
		dir := r.v.GetString("store_dir") // no file is read yet: flag, environment or default
		if dir == "" {
			return "", nil
		}
		path = filepath.Join(dir, settingsFile)
	}
	b, err := ReadBounded(path, maxSettingsFile)
	if !given && (errors.Is(err, fs.ErrNotExist) || outOfReach(err, r.platform)) {
		return "", nil
	}
	if err != nil {
		return "", fmt.Errorf("read settings: %w", err)
	}
	if r.documents, err = checkSettingsFile(path, b, table); err != nil {
		return "", err
	}
	r.v.SetConfigType("yaml")
	if err := r.v.ReadConfig(bytes.NewReader(b)); err != nil {
		return "", fmt.Errorf("%s: not readable as YAML", path) // viper's text may quote the file
	}
	if !given && r.v.InConfig("store_dir") {
		return "", fmt.Errorf("%s: store_dir has no place in the store's own file: use --store-dir, MBX_RELAY_DIR or --config", path)
	}
	return path, nil
}

// source names where a setting's value comes from, in viper's order; "" is
// the default. One that is the platform's own comes from Railway, or a variable of it.
func (r *Reader) source(st setting, file string) string {
	if f := r.flags.Lookup(st.flag); f != nil && f.Changed {
		return "--" + st.flag
	}
	for _, name := range st.Env {
		if os.Getenv(name) != "" {
			return name
		}
	}
	if file != "" && r.v.InConfig(st.Key) {
		return st.Key + " in " + file
	}
	return r.platform[st.Key].From
}

func ReadBounded(path string, limit int64) ([]byte, error) {
	st, err := os.Stat(path)
	if err != nil {
		return nil, err
	}
	if !st.Mode().IsRegular() { // opening a pipe would wait for its other end
		return nil, fmt.Errorf("%s is not a file", path)
	}
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	b, err := io.ReadAll(io.LimitReader(f, limit+1))
	if err == nil && int64(len(b)) > limit {
		err = fmt.Errorf("%s is over %d bytes", path, limit)
	}
	return b, err
}

// CheckVariables refuses unknown relay variables in the environment.
func CheckVariables() error { return checkEnvironment(new(Settings).Table(), os.Environ()) }

// Given names those of the settings that this command was given as a flag or in
// the environment.
func (r *Reader) Given(keys ...string) (list []string) {
	for _, st := range new(Settings).Table() {
		if !slices.Contains(keys, st.Key) {
			continue
		}
		if f := r.flags.Lookup(st.flag); f != nil && f.Changed {
			list = append(list, "--"+st.flag)
			continue
		}
		for _, name := range st.Env {
			if os.Getenv(name) != "" {
				list = append(list, name)
			}
		}
	}
	return list
}
