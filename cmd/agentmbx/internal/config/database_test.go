package config

import (
	"errors"
	"strings"
	"testing"
)

const testDatabaseURL = "postgres://relay:hunter2@127.0.0.1:5432/mail"

func TestDatabaseURLForms(t *testing.T) {
	for typed, want := range map[string]string{
		"\ufeff \"" + testDatabaseURL + "\"\r\n":      testDatabaseURL,
		"postgresql://u:p%40ss@[::1]/mail":            "",
		"postgres://u:pa$$word@a:5432,b:5433/mail":    "",
		"postgres://u@/mail?host=%2Frun%2Fpostgres":   "",
		"postgres://u@db/mail?application_name=a%20b": "",
	} {
		s, _, err := settingsCase{env: map[string]string{EnvDatabaseURL: typed}}.read(t)
		if want == "" {
			want = typed
		}
		if err != nil || s.DatabaseURL != want {
			t.Errorf("%q: got %q, %v; want %q", typed, s.DatabaseURL, err, want)
		}
	}
}

func TestOnlyRelayVariableSelectsPostgreSQL(t *testing.T) {
	s, _, err := settingsCase{env: map[string]string{EnvDatabaseURL: "", "DATABASE_URL": testDatabaseURL, "PGHOST": "127.0.0.1", "PGDATABASE": "mail"}}.read(t)
	if err != nil || s.DatabaseURL != "" || !strings.Contains(s.DatabaseWarning(), "is empty, so the relay uses SQLite") {
		t.Errorf("got %q, %v, warning %q; want SQLite and a warning", s.DatabaseURL, err, s.DatabaseWarning())
	}
}

func TestDatabaseSettingsRefused(t *testing.T) {
	url := func(text string) map[string]string { return map[string]string{EnvDatabaseURL: text} }
	for _, tt := range []struct {
		settingsCase
		want string
	}{
		{settingsCase{name: "Railway reference", env: url("${{Postgres.DATABASE_URL}}")}, "unresolved reference"},
		{settingsCase{name: "reference in a part", env: url("postgres://u:hunter2@${{pg.HOST}}/mail")}, "unresolved reference"},
		{settingsCase{name: "shell variable", env: url("$DATABASE_URL")}, "unresolved reference"},
		{settingsCase{name: "empty references", env: url("postgresql://:@:/")}, "names no host"},
		{settingsCase{name: "no database", env: url("postgres://u:hunter2@db:5432")}, "names no database"},
		{settingsCase{name: "another scheme", env: url("mysql://u:hunter2@db/mail")}, "expected postgres://"},
		{settingsCase{name: "keywords", env: url("host=db password=hunter2")}, "expected postgres://"},
		{settingsCase{name: "raw password", env: url("postgres://u:hunter2/#@db/mail")}, "percent-encoded"},
		{settingsCase{name: "raw @ in the password", env: url("postgres://u:a@hunter2@db/mail")}, "percent-encoded"},
		{settingsCase{name: "bad port", env: url("postgres://u:hunter2@db:port/mail")}, EnvDatabaseURL},
		{settingsCase{name: "bad option", env: url(testDatabaseURL + "?sslmode=hunter2")}, EnvDatabaseURL + " is refused"},
		{settingsCase{name: "typo", env: map[string]string{"MBX_RELAY_DATABSE_URL": testDatabaseURL}}, "did you mean " + EnvDatabaseURL + "?"},
		{settingsCase{name: "short name", env: map[string]string{"MBX_DATABASE_URL": testDatabaseURL}}, "did you mean " + EnvDatabaseURL + "?"},
		{settingsCase{name: "in the file", file: "database_url: " + testDatabaseURL}, "the file cannot hold"},
		{settingsCase{name: "direct alone", env: map[string]string{"MBX_RELAY_DATABASE_DIRECT_URL": testDatabaseURL}}, "requires " + EnvDatabaseURL},
		{settingsCase{name: "no key", env: url(testDatabaseURL)}, "requires MBX_RELAY_KEY"},
		{settingsCase{name: "local evidence", env: url(testDatabaseURL), file: "evidence: on"}, "replicas cannot share"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			s, _, err := tt.read(t)
			if err = errors.Join(err, s.CheckDatabase()); err == nil || !strings.Contains(err.Error(), tt.want) || strings.Contains(err.Error(), "hunter2") {
				t.Errorf("got %v; want %q and no password", err, tt.want)
			}
		})
	}
}

func TestReplicaFolderOnRailway(t *testing.T) {
	s, expand, err := settingsCase{env: map[string]string{"MBX_RELAY_DIR": "", "TMPDIR": "$STORE", "RAILWAY_SERVICE_NAME": "relay", EnvDatabaseURL: testDatabaseURL}}.read(t)
	if want := expand("$STORE/agentmbx-relay"); err != nil || s.StoreDir != want || s.DatabaseURL != testDatabaseURL {
		t.Errorf("got %q, %v; want %q and the database", s.StoreDir, err, want)
	}
}
