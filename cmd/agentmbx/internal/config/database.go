package config

import (
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"strings"

	"github.com/agentmbx/agentmbx/railway"
	"github.com/agentmbx/agentmbx/relay/store/postgres"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/lazyregexp"
)

// EnvDatabaseURL is the variable that selects PostgreSQL as the store.
const EnvDatabaseURL = "MBX_RELAY_DATABASE_URL"

var (
	// urlParts captures the hosts, the database and the query. net/url cannot parse every
	// list of hosts.
	urlParts            = lazyregexp.New(`^postgres(?:ql)?://(?:[^/?#@]*@)?([^/?#@]*)(?:/([^?#@]*))?(?:\?([^#]*))?$`)
	unexpandedReference = lazyregexp.New(`\$\{|^\$\w+$`)
)

// databaseURL requires a host and a database, because the driver would take missing
// ones from PGHOST and PGDATABASE, which may be meant for another program.
func databaseURL(to *string) value {
	const want = "postgres://USER:PASSWORD@HOST:5432/DATABASE"
	return text(to, want, func(s string) (string, error) {
		if unexpandedReference().MatchString(s) {
			return "", errors.New("it contains an unresolved reference to a variable: check the service and variable names, as in ${{Postgres.DATABASE_URL}}")
		}
		parts := urlParts().FindStringSubmatch(s)
		if parts == nil || strings.ContainsAny(s, " \t\r\n") {
			return "", errors.New("expected " + want + ", with special characters in the password percent-encoded")
		}
		query, _ := url.ParseQuery(parts[3]) // the driver reports its errors
		if host, _, _ := strings.Cut(parts[1], ":"); host == "" && query.Get("host") == "" {
			return "", errors.New("it names no host: expected " + want)
		}
		if parts[2] == "" && query.Get("dbname") == "" {
			return "", errors.New("it names no database: expected " + want)
		}
		return s, postgres.CheckURL(s)
	})
}

// CheckDatabase returns a usage error if a relay cannot serve PostgreSQL with these settings.
func (s Settings) CheckDatabase() error {
	if s.DatabaseURL == "" {
		return nil
	}
	var errs []error
	if s.Key == "" {
		errs = append(errs, errors.New(EnvDatabaseURL+" requires MBX_RELAY_KEY, the same on every replica: set it to the contents of relay.key or, for a new relay, to a key from agentmbx relay keygen; if the key is lost, see agentmbx relay rekey -h"))
	}
	if s.Evidence.On && s.Evidence.Sink != ToClickHouse {
		errs = append(errs, fmt.Errorf("MBX_EVIDENCE_SINK is %s, a local file that replicas cannot share: with %s, set it to clickhouse or turn MBX_EVIDENCE off", s.Evidence.Sink, EnvDatabaseURL))
	}
	return errkind.Usage(errors.Join(errs...))
}

// StoreName names the store in messages. It never shows the database's URL.
func (s Settings) StoreName() string {
	if s.DatabaseURL != "" {
		return "PostgreSQL"
	}
	return s.StoreDir
}

// hasEmptyDatabaseURL reports whether the variable is set but empty. That is what Railway and
// shells make of a mistyped reference.
func (s Settings) hasEmptyDatabaseURL() bool {
	_, set := os.LookupEnv(EnvDatabaseURL)
	return set && s.DatabaseURL == ""
}

const emptyDatabaseURLStep = "check the variable that it refers to, or unset it"

// DatabaseWarning returns a warning if the variable is set but empty, or else "".
func (s Settings) DatabaseWarning() string {
	if s.hasEmptyDatabaseURL() {
		return EnvDatabaseURL + " is empty, so the relay uses SQLite: " + emptyDatabaseURLStep
	}
	return ""
}

// CheckSQLiteIntended refuses to create or restore an SQLite store for what may be a replica
// that has lost its database's URL. It would serve beside the others without their revocations.
func (s Settings) CheckSQLiteIntended() error {
	if !s.hasEmptyDatabaseURL() || s.Platform.Init {
		return nil
	}
	return errkind.Refused(fmt.Errorf("%s is empty, and there is no SQLite store in %s: %s", EnvDatabaseURL, s.StoreDir, emptyDatabaseURLStep))
}

// replicaDefaults gives a replica without a volume a folder that both it and the commands
// under railway ssh can use. They run as different users, and the relay's has no home.
func (r *Reader) replicaDefaults() {
	if _, hasVolume := r.platform["store_dir"]; r.platform == nil || hasVolume {
		return
	}
	if url, _ := r.readSecret(Setting{Env: []string{EnvDatabaseURL}}); url.text != "" { // fill reports the error
		r.platform["store_dir"] = railway.Default{Key: "store_dir", Value: filepath.Join(os.TempDir(), "agentmbx-relay"), From: "Railway"}
	}
}
