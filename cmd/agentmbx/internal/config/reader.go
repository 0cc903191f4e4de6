package config

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/spf13/cobra"
	"github.com/spf13/viper"
	"go.yaml.in/yaml/v3"

	"github.com/agentmbx/agentmbx/admin/api"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/railway"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/input"
	"github.com/agentmbx/agentmbx/relay/util/lazyregexp"
)

// Reader reads the settings of one command. It is not safe for concurrent use.
type Reader struct {
	cmd      *cobra.Command
	secrets  map[string]string // variables removed from the environment, kept for a reload
	lastFile string            // the settings file that was last found in the store

	lastEnvFile string           // the same for the environment file
	overrides   map[string]entry // see Set
	service     func() *service  // looks for the installed service once

	noFiles       bool // see IgnoreFiles
	onlyOverrides bool // see ParseVariables

	// Set by each read.
	platform map[string]railway.Default
	file     map[string]entry
	fileText string
	sources  map[string]source
	texts    map[string]string   // the values that are not defaults, before parsing
	unused   map[string][]source // the sources whose different values another one overrides
}

// entry is a setting's text before it is parsed.
type entry struct {
	text string
	source
	hides []entry // earlier values of the same setting in the files
}

// over returns e as the value that overrides earlier, which may be zero.
func (e entry) over(earlier entry) entry {
	if earlier.kind != "" {
		e.hides = slices.Concat(earlier.hides, []entry{{text: earlier.text, source: earlier.source}}, e.hides)
	}
	return e
}

// source is where a value comes from.
type source struct {
	kind      string // "flag", "env", "file", "platform" or "default"
	name      string // the flag, variable or key
	file      string
	key, node *yaml.Node // in file
	valueFile string     // the file that a _FILE variable names, once it has been read
}

func (s source) String() string {
	if s.valueFile != "" {
		s.name += " (" + s.valueFile + ")"
	}
	if s.key != nil {
		return fmt.Sprintf("%s in %s:%d", s.name, s.file, s.key.Line)
	}
	return s.name
}

// Fault is an error in one setting.
type Fault struct {
	error
	Flag bool // the value was given on the command line

	bucketFile bool // a bucket credential could not be read
}

func joinFaults(faults []Fault) error {
	var all []error
	for _, f := range faults {
		all = append(all, f.error)
	}
	return errkind.Usage(errors.Join(all...))
}

// Bind adds --config and the named settings' flags to a command.
func Bind(cmd *cobra.Command, names ...string) *Reader {
	cmdutil.File.Unparsed().Flag(cmd, "config", "", "settings `file`, instead of "+backup.ConfigFile+" in the store's folder")
	for _, st := range declaredSettings() {
		if slices.Contains(names, st.flag) {
			st.value.syntax().flagType().Unparsed().Flag(cmd, st.flag, st.def, st.doc)
			cmd.Flags().Lookup(st.flag).NoOptDefVal = st.value.syntax().noOptValue
		}
	}
	return &Reader{cmd: cmd, secrets: map[string]string{}, overrides: map[string]entry{}, service: sync.OnceValue(findService)}
}

// declaredSettings is the relay's table, for callers that do not set values.
var declaredSettings = sync.OnceValue(new(Settings).Table)

// Read returns the settings, or a usage error that names the source of every invalid
// one. Each call reads the files again.
func (r *Reader) Read() (Settings, error) {
	s, faults := r.ReadAll()
	return s, joinFaults(faults)
}

// ReadForClient is like Read. But if a relay is running in the store's folder, an unreadable
// bucket credential fails only this process's own requests to the bucket.
func (r *Reader) ReadForClient() (Settings, error) {
	s, faults := r.ReadAll()
	err := joinFaults(faults)
	if err != nil && !slices.ContainsFunc(faults, func(f Fault) bool { return !f.bucketFile }) {
		if _, dialErr := api.Dial(r.cmd.Context(), s.StoreDir); dialErr == nil {
			// Not wrapped, because fs.ErrNotExist would mean a missing object.
			s.S3.CredentialsErr, err = errkind.Usage(errors.New(err.Error())), nil
		}
	}
	return s, err
}

// Builder returns the builder of a command that works on the settings.
func (r *Reader) Builder(e cmdutil.Streams) cmdutil.Builder[Settings] {
	return cmdutil.NewBuilder(e, r.cmd, r.Read)
}

// ReadAll is like Read, but returns the errors separately. Invalid settings have
// their defaults.
func (r *Reader) ReadAll() (s Settings, faults []Fault) {
	table := s.Table()
	r.platform, r.file, r.fileText = platformDefaults(), nil, ""
	r.replicaDefaults()
	if !r.noFiles {
		r.parseValues(table[:1]) // store_dir locates the file; the second pass reports its errors
		faults = r.readFile(s.StoreDir)
		r.parseValues(table[:1]) // a file that --config names may set it
		faults = append(faults, r.readEnvFiles(s.StoreDir)...)
	}
	if !r.onlyOverrides {
		faults = append(unknownVariables(table, checkedPrefixes), faults...)
	}
	faults = append(faults, r.parseValues(table)...)
	if !r.onlyOverrides {
		s.misspelt = r.findMisspellings()
	}
	s.Accounts.IsChosen = r.AuthorityIsSet()
	r.applyUnit(&s)
	r.deriveRecipient(&s)
	s.deriveMemory()
	s.AmbiguousAges = r.findAmbiguousAges()
	if s.StoreDir == "" {
		faults = append(faults, Fault{error: errors.New("the store's folder is not set: set --store-dir or MBX_RELAY_DIR")})
	}
	if s.Evidence.On && s.Evidence.Sink == ToClickHouse && s.Evidence.ClickHouse == "" {
		faults = append(faults, Fault{error: fmt.Errorf("MBX_EVIDENCE_CLICKHOUSE_DSN is missing: set it, because %s is clickhouse", r.sources["evidence_sink"])})
	}
	if s.DatabaseDirectURL != "" && r.sources[EnvDatabaseURL].kind == "default" {
		faults = append(faults, Fault{error: errors.New("MBX_RELAY_DATABASE_DIRECT_URL requires " + EnvDatabaseURL + ": set both, or only the latter")})
	}
	if s.SecretFiles = r.secretFiles(table); s.SecretFiles != nil {
		s.S3.Refresher = s.SecretFiles
	}
	s.retentionFrom = retentionOrigins{r.originOf("backup.keep"), r.originOf("backup.keep_daily"), r.originOf("backup.append_only")}
	s.File, s.onVolume = r.fileText, r.settingsOnVolume(s)
	s.BackupDir = cmp.Or(s.BackupDir, filepath.Join(s.StoreDir, "backups"))
	if s.Alerts.JSON != "" {
		s.Alerts.text, s.Alerts.from = r.texts["alerts"], r.sources["alerts"]
	}
	return s, faults
}

// parseValues parses each setting's effective value into its field.
func (r *Reader) parseValues(table []Setting) (faults []Fault) {
	v := viper.New()
	r.sources, r.texts, r.unused = map[string]source{}, map[string]string{}, map[string][]source{}
	for _, st := range table {
		from, err := r.registerSources(v, st)
		if err != nil {
			faults = append(faults, Fault{error: err, bucketFile: st.rotates && strings.HasPrefix(st.Key, "s3.")})
		}
		r.sources[st.name()] = from
		if def := r.defaultOf(st); def != "" {
			_ = st.value.set(def) // only store_dir can fail, without a home directory
		}
		if from.kind == "default" || err != nil {
			continue
		}
		text := v.GetString(st.name())
		r.texts[st.name()] = text
		if !st.secret && from.kind != "flag" && secretAssignment().MatchString(text) {
			faults = append(faults, Fault{error: fmt.Errorf("%s contains another setting: close its quotes, and start each setting on a new line", from)})
		} else if err := st.value.set(text); err != nil {
			if from.node == nil && strings.Contains(text, " #") && !st.value.syntax().section {
				err = fmt.Errorf("%w; a comment needs a line of its own", err)
			}
			faults = append(faults, Fault{error: fmt.Errorf("%s is %s: %w", from, quoteValue(st, entry{text: text, source: from}), err), Flag: from.kind == "flag"})
		}
	}
	return faults
}

// secretAssignment matches a secret that has become a part of the value before it. Later
// errors would show it, for example as the name of a missing file.
var secretAssignment = sync.OnceValue(func() *regexp.Regexp {
	pattern := `\s(password|token|secret|url):`
	for _, st := range declaredSettings() {
		if st.secret {
			name := st.name()
			pattern += `|` + st.Env[0] + `\s*=|\s(\w+\.)?` + name[strings.LastIndex(name, ".")+1:] + `[:=]`
		}
	}
	return regexp.MustCompile(pattern)
})

var shortNumber = lazyregexp.New(`^-?[\d.,]{1,6}$`)

// quoteValue shows an invalid value, unless it may be a secret.
func quoteValue(st Setting, e entry) string {
	if st.secret {
		return "refused (not shown, it may be a token)"
	}
	if e.kind == "file" && !shortNumber().MatchString(e.text) {
		return "invalid" // it may be a secret on the wrong line
	}
	return cmdutil.QuoteValue(e.text)
}

func (r *Reader) defaultOf(st Setting) string {
	if rest, ok := strings.CutPrefix(st.def, "~/"); ok {
		// Expanded here, so that a stray directory named "~" never replaces the default.
		st.def = ""
		if home, err := os.UserHomeDir(); err == nil {
			st.def = filepath.Join(home, rest)
		}
		st.def = r.defaultStoreDir(st.def)
	}
	return cmp.Or(r.platform[st.Key].Value, st.def)
}

// registerSources gives viper each source of a setting, and returns the one that takes precedence.
func (r *Reader) registerSources(v *viper.Viper, st Setting) (from source, err error) {
	key := st.name()
	if e, ok := r.overrides[key]; ok {
		v.Set(key, e.text)
		return e.source, nil
	}
	from = source{kind: "default"}
	if r.onlyOverrides {
		return from, nil
	}
	if d, ok := r.platform[key]; ok {
		from = source{kind: "platform", name: d.From}
		v.SetDefault(key, d.Value)
	}
	given, inFile := r.file[key]
	if inFile {
		err = v.MergeConfigMap(map[string]any{key: given.text})
	}
	if st.secret {
		e, secretErr := r.readSecret(st)
		if err = errors.Join(err, secretErr); e.text != "" {
			given = e.over(given)
			v.Set(key, e.text) // the variable is gone, and secrets have no flags
		}
	} else if e := environmentEntry(st); e.name != "" {
		given, err = e.over(given), errors.Join(err, v.BindEnv(key, e.name))
	}
	if f := r.cmd.Flags().Lookup(st.flag); f != nil && f.Changed {
		given = entry{text: f.Value.String(), source: source{kind: "flag", name: "--" + st.flag}}.over(given)
		err = errors.Join(err, v.BindPFlag(key, f))
	}
	for _, e := range given.hides {
		if !isBlank(st, e.text) && !isSameValue(st, e.text, given.text) {
			r.unused[key] = append(r.unused[key], e.source)
		}
	}
	return cmp.Or(given.source, from), err
}

// isSameValue reports whether two texts are ordinary spellings of one value.
func isSameValue(st Setting, a, b string) bool {
	if a, b = input.Trim(a), input.Trim(b); a == b || st.secret || st.value.syntax().path {
		return a == b
	}
	boolA, errA := input.Bool(a)
	boolB, errB := input.Bool(b)
	if errA == nil && errB == nil {
		return boolA == boolB
	}
	if strings.Contains(a, "/") {
		return strings.TrimSuffix(a, "/") == strings.TrimSuffix(b, "/")
	}
	return strings.EqualFold(a, b)
}

// environmentEntry returns the first variable of a setting that is set, or the zero entry.
func environmentEntry(st Setting) (first entry) {
	for _, name := range slices.Backward(st.Env) {
		if text := os.Getenv(name); !isBlank(st, text) && !isServiceLink(name, text) {
			first = entry{text: text, source: source{kind: "env", name: name}}.over(first)
		}
	}
	return first
}

// isBlank reports whether text leaves a setting unset.
func isBlank(st Setting, text string) bool {
	if input.Trim(text) != "" {
		return false
	}
	if st.value.syntax().path {
		_, err := input.Path(text) // a directory may really have such a name
		return err != nil
	}
	return true
}

// ReadLocation is like Read, but ignores the errors that cannot affect where the store is.
func (r *Reader) ReadLocation() (Settings, error) {
	s, faults := r.ReadAll()
	kind := r.sources["store_dir"].kind
	isDefault := kind == "default" || kind == "platform"
	fileMayNameStore := isDefault && r.cmd.Flags().Changed("config") // even if it is invalid
	if s.StoreDir == "" || fileMayNameStore {
		return s, joinFaults(faults)
	}
	return s, joinFaults(r.parseValues(slices.DeleteFunc(new(Settings).Table(), func(st Setting) bool {
		return st.Key != "store_dir" && st.Env[0] != EnvDatabaseURL
	})))
}
