package config

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/evidence/postgres"
	"github.com/agentmbx/agentmbx/relay/evidence/sink"
)

// Where evidence comes from and goes to.
const (
	inPostgres   = "postgres"
	InSQLite     = "sqlite"
	ToClickHouse = "clickhouse"
	ToJSONL      = "jsonl"
)

// EvidenceSettings is what the environment says of outbox, relay and sink, read and
// checked once by ReadEvidence.
type EvidenceSettings struct {
	Env     string // which environment this is, for the log; a relay does not start without
	Enabled bool   // a relay that is not ends at once

	Source, Sink string // one of the words above

	// Secrets: they are taken out of the environment, and shown nowhere.
	PostgresDSN string // of the relay's role
	AppDSN      string // of the producers' role
	AdminDSN    string // of who may migrate
	ClickHouse  string

	SQLitePath string // of the outbox, the sink, or both
	JSONLPath  string
	JSONLMiB   int // after which a file is put aside

	Listen    string // address of /health, /ready and /metrics; "" for none
	LogFormat string

	Relay evidence.Options // its numbers and times
}

const envEnv = "IBEX_ENV"

// Table lists the variables, pointing into s.
func (s *EvidenceSettings) Table() []setting {
	r := &s.Relay
	return []setting{
		{Env: []string{envEnv}, doc: "which environment this is; without it no relay starts", want: "a word of 64 characters at most", set: setWord(&s.Env)},
		{Env: []string{"IBEX_RELAY_ENABLED"}, doc: "whether a relay works at all", def: "false", want: "true or false", set: setBool(&s.Enabled)},
		{Env: []string{"IBEX_RELAY_SOURCE"}, doc: "where the outbox is", def: inPostgres, want: "postgres or sqlite", set: SetOneOf(&s.Source, inPostgres, InSQLite)},
		{Env: []string{"IBEX_RELAY_SINK"}, doc: "where events go", def: ToClickHouse, want: "clickhouse, jsonl or sqlite", set: SetOneOf(&s.Sink, ToClickHouse, ToJSONL, InSQLite)},
		{Env: []string{"IBEX_RELAY_POSTGRES_DSN"}, doc: "outbox in PostgreSQL, for relays and who looks after them", want: wantPostgres, set: setPostgres(&s.PostgresDSN), secret: true},
		{Env: []string{"IBEX_APP_POSTGRES_DSN"}, doc: "the same, for `evidence put` and `evidence session`", want: wantPostgres, set: setPostgres(&s.AppDSN), secret: true},
		{Env: []string{"IBEX_ADMIN_POSTGRES_DSN"}, doc: "the same, for `evidence migrate`", want: wantPostgres, set: setPostgres(&s.AdminDSN), secret: true},
		{Env: []string{"IBEX_RELAY_CLICKHOUSE_DSN"}, doc: "sink in ClickHouse, its HTTP interface", want: "http://USER:PASSWORD@HOST:8123/DATABASE", set: setClickHouse(&s.ClickHouse), secret: true},
		{Env: []string{"IBEX_RELAY_SQLITE_PATH"}, doc: "SQLite file of the outbox, of the sink, or of both", want: "a file", set: SetDir(&s.SQLitePath)},
		{Env: []string{"IBEX_RELAY_JSONL_PATH"}, doc: "file of JSON lines", want: "a file", set: SetDir(&s.JSONLPath)},
		{Env: []string{"IBEX_RELAY_JSONL_MIB"}, doc: "size at which that file is put aside", def: strconv.Itoa(sink.JSONLSize >> 20), want: "1 to 10240", set: setRange(&s.JSONLMiB, 1, 10240)},
		bounded("IBEX_RELAY_POLL_INTERVAL", "pause after a batch that found nothing more to do", evidence.PollIntervals, &r.PollInterval),
		counting("IBEX_RELAY_BATCH_SIZE", "events that are claimed at once", evidence.BatchSizes, &r.BatchSize),
		counting("IBEX_RELAY_MAX_ATTEMPTS", "attempts after which an event is poison", evidence.MaxAttempts, &r.MaxAttempts),
		bounded("IBEX_RELAY_RECOVER_AFTER", "age at which a claim is taken to be of a relay that ended", evidence.RecoverAfters, &r.RecoverAfter),
		bounded("IBEX_RELAY_OPERATION_TIMEOUT", "time for a batch", evidence.OperationTimeouts, &r.OperationTimeout),
		bounded("IBEX_RELAY_ERROR_BACKOFF", "pause after a batch that failed as a whole; doubles, up to 1m", evidence.ErrorBackoffs, &r.ErrorBackoff),
		bounded("IBEX_SHUTDOWN_TIMEOUT", "time for a stop: the batch at hand, then all that is open", evidence.ShutdownTimeouts, &r.ShutdownTimeout),
		{Env: []string{"IBEX_RELAY_LISTEN"}, doc: "address of `/health`, `/ready` and `/metrics`", def: "127.0.0.1:7385", want: "host:port, or off", set: setListen(&s.Listen)},
		{Env: []string{"MBX_LOG_FORMAT"}, doc: "text on stderr, or JSON on stdout", def: "text", want: "text or json", set: SetOneOf(&s.LogFormat, "text", "json")},
	}
}

// ReadEvidence fills the settings from the environment and checks them, whatever is
// chosen. Its errors are usage errors, and repeat no secret.
func ReadEvidence() (s EvidenceSettings, err error) {
	table := s.Table()
	err = checkEvidenceEnvironment(table, os.Environ())
	for _, st := range table {
		name, value := st.Env[0], ""
		if st.secret {
			value = TakeSecret(name) // all of them, also behind one that is wrong
		} else {
			value = os.Getenv(name)
		}
		if value == "" {
			value = st.def
		}
		if value == "" || st.set(value) == nil {
			continue
		}
		shown := cmdutil.QuoteValue(value)
		if st.secret {
			shown = "refused (not shown, it may hold a password)"
		}
		err = errors.Join(err, fmt.Errorf("%s is %s: want %s", name, shown, st.want))
	}
	return s, cmdutil.Usage(err)
}

// checkEvidenceEnvironment refuses a variable that is no setting: a mistyped bound would
// be in force by its default, and nobody would know.
func checkEvidenceEnvironment(table []setting, environ []string) error {
	for _, v := range environ {
		name, value, _ := strings.Cut(v, "=")
		known := slices.ContainsFunc(table, func(st setting) bool { return st.Env[0] == name })
		if strings.HasPrefix(name, "IBEX_RELAY_") && value != "" && !known {
			return fmt.Errorf("%.100q is no setting of this version: unset it, or see docs/evidence.md", name)
		}
	}
	return nil
}

// Missing names the variables that the chosen outbox and sink can't do without.
func (s *EvidenceSettings) Missing() (err error) {
	for _, n := range []struct{ choice, chosen, when, name, value string }{
		{"IBEX_RELAY_SOURCE", s.Source, inPostgres, "IBEX_RELAY_POSTGRES_DSN", s.PostgresDSN},
		{"IBEX_RELAY_SOURCE", s.Source, InSQLite, "IBEX_RELAY_SQLITE_PATH", s.SQLitePath},
		{"IBEX_RELAY_SINK", s.Sink, ToClickHouse, "IBEX_RELAY_CLICKHOUSE_DSN", s.ClickHouse},
		{"IBEX_RELAY_SINK", s.Sink, ToJSONL, "IBEX_RELAY_JSONL_PATH", s.JSONLPath},
		{"IBEX_RELAY_SINK", s.Sink, InSQLite, "IBEX_RELAY_SQLITE_PATH", s.SQLitePath},
	} {
		if n.chosen == n.when && n.value == "" {
			err = errors.Join(err, fmt.Errorf("%s is missing: %s is %s", n.name, n.choice, n.when))
		}
	}
	return err
}

const wantPostgres = "postgres://USER:PASSWORD@HOST:5432/DATABASE"

func setPostgres(to *string) func(string) error {
	return func(v string) error {
		*to = v
		return postgres.CheckDSN(v)
	}
}

func setClickHouse(to *string) func(string) error {
	return func(v string) error {
		*to = v
		_, err := sink.NewClickHouse(v)
		return err
	}
}

func setWord(to *string) func(string) error {
	return func(v string) error {
		*to = v
		if len(v) > 64 || strings.ContainsFunc(v, func(r rune) bool { return r <= ' ' || r > '~' }) {
			return errValue
		}
		return nil
	}
}

func setBool(to *bool) func(string) error {
	return func(v string) (err error) {
		*to, err = strconv.ParseBool(v)
		return err
	}
}

// bounded is a setting that is a time.
func bounded(name, doc string, b evidence.Bound[time.Duration], to *time.Duration) setting {
	return setting{Env: []string{name}, doc: doc, def: cmdutil.Brief(b.Default), want: cmdutil.Brief(b.Least) + " to " + cmdutil.Brief(b.Most), set: func(v string) error {
		d, err := time.ParseDuration(v)
		if err == nil && (d < b.Least || d > b.Most) {
			err = errValue
		}
		*to = d
		return err
	}}
}

// counting is a setting that is a number.
func counting(name, doc string, b evidence.Bound[int], to *int) setting {
	return setting{Env: []string{name}, doc: doc, def: strconv.Itoa(b.Default), want: fmt.Sprintf("%d to %d", b.Least, b.Most), set: setRange(to, b.Least, b.Most)}
}

// OwnEvidence says whether a relay writes down what it does, and where that is
// projected to. What `agentmbx evidence` works on has settings of its own.
type OwnEvidence struct {
	// Write is "on" or "off". MBX_EVIDENCE; file evidence; default off.
	Write string

	// Sink is sqlite, evidence.db in the store's folder; jsonl, evidence.jsonl there; or
	// clickhouse. MBX_EVIDENCE_SINK; file evidence_sink; default sqlite.
	Sink string

	// Keep is how long events stay in the file or files of the sink, 0 for ever.
	// MBX_EVIDENCE_KEEP; file evidence_keep; default 90 days.
	Keep time.Duration

	// ClickHouse is where that is. It may hold a password. MBX_EVIDENCE_CLICKHOUSE_DSN,
	// file evidence_clickhouse_dsn.
	ClickHouse string
}

const ownClickHouseEnv = "MBX_EVIDENCE_CLICKHOUSE_DSN"

func (o OwnEvidence) On() bool { return o.Write == "on" }

func ownEvidenceSettings(o *OwnEvidence) []setting {
	return []setting{
		{Key: "evidence", Env: []string{"MBX_EVIDENCE"}, def: "off", want: "on or off",
			doc: "whether the relay writes down what it does, see [evidence.md](evidence.md)", set: SetOneOf(&o.Write, "on", "off")},
		{Key: "evidence_sink", Env: []string{"MBX_EVIDENCE_SINK"}, def: InSQLite, want: "sqlite, jsonl or clickhouse",
			doc: "where that is projected to: sqlite, evidence.db in the store's folder; jsonl, evidence.jsonl there; clickhouse", set: SetOneOf(&o.Sink, InSQLite, ToJSONL, ToClickHouse)},
		{Key: "evidence_keep", Env: []string{"MBX_EVIDENCE_KEEP"}, def: "90d", want: "days such as 90d, a duration such as 12h, or off",
			doc: "how long events stay in the store's folder once they are projected there; off: for ever", set: setKeep(&o.Keep)},
		{Key: "evidence_clickhouse_dsn", Env: []string{ownClickHouseEnv}, secret: true, want: "http://USER:PASSWORD@HOST:8123/DATABASE",
			doc: "the ClickHouse server, its HTTP interface; the variable is taken out of the environment once read", set: setClickHouse(&o.ClickHouse)},
	}
}

// setKeep takes a span of time, or off for 0.
func setKeep(to *time.Duration) func(string) error {
	return func(v string) (err error) {
		if *to = 0; v == "off" {
			return nil
		}
		if *to, err = cmdutil.ParseAge(v); err == nil && *to == 0 {
			err = errValue
		}
		return err
	}
}
