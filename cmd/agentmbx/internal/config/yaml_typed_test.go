package config

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

var unquotedCredentials = []string{
	"2027-01-08", "2027-01-08 10:00:00", "2027-1-8t1:2:3Z", "007", "1e3", "1.50", "+12", "1_000", ".inf", ".NaN", "12345678901234567890123",
	"!Secret one", "!Secret1", "! one", "!!Secret one", "!!binary aGk=", "!Se%63ret  é", "&Secret1", "&Secret one", "&a !b c", "#abc", "#a#b c",
}

func TestCredentialsAreReadAsTyped(t *testing.T) {
	for _, typed := range unquotedCredentials {
		want := `{"channels":{"é":{"password":` + string(testkit.Must(json.Marshal(typed))) + `,"user":"u"}}}`
		channels := "channels:\n  é:\n    password: " + typed + " # note\n    user: u\n"
		for _, c := range []settingsCase{
			{env: map[string]string{"MBX_ALERTS": channels}},
			{file: "\ufeffalerts:" + strings.ReplaceAll("\n"+channels, "\n", "\r\n  ")},
		} {
			s, _, err := c.read(t)
			if err != nil || s.Alerts.JSON != want {
				t.Errorf("%q: got %s, %v; want %s", typed, s.Alerts.JSON, err, want)
			}
		}
	}
	for _, typed := range append(unquotedCredentials, "0x1F") {
		s, _, err := settingsCase{file: "s3:\n  secret_access_key: " + typed}.read(t)
		if err != nil || s.S3.SecretAccessKey != typed {
			t.Errorf("got %q, %v; want %q", s.S3.SecretAccessKey, err, typed)
		}
	}
}

func TestAlertsKeepTheirYAML(t *testing.T) {
	for text, want := range map[string]string{
		"a: {password: &p one}\nb: {password: *p}": `{"a":{"password":"one"},"b":{"password":"one"}}`,
		"a: &base {port: 25}\nb: {<<: *base}":      `{"a":{"port":25},"b":{"port":25}}`,
		"password: !!str 007":                      `{"password":"007"}`,
		"password: &unused 'one'":                  `{"password":"one"}`,
		"url: &unused http://a":                    `{"url":"http://a"}`,
		"token: # none\nport: #25":                 `{"port":null,"token":null}`,
		"token: #old\ntoken_file: /t":              `{"token":null,"token_file":"/t"}`,
		"é: {user: é, password: !a b, port: 025}":  `{"é":{"password":"!a b","port":"025","user":"é"}}`,
		"chat_id: -1001234567890\ninsecure: true":  `{"chat_id":-1001234567890,"insecure":true}`,
		"channels: [007, 2027-01-08]":              `{"channels":["007","2027-01-08"]}`,
	} {
		var got string
		if err := document(&got).set(text); err != nil || got != want {
			t.Errorf("%q: got %s, %v; want %s", text, got, err, want)
		}
	}
}

func TestShortenedValuesAreRefused(t *testing.T) {
	for line, want := range map[string]string{
		"alerts: {from: !hunter2 a@example.org}":  "a value starts with !",
		"alerts: {password: !hunter2 'one'}":      "a value starts with !",
		"alerts: {password: &hunter2}":            "a value starts with &",
		"alerts: {password: &hunter2!}":           "invalid YAML: put the value in quotes",
		"extra_audiences: [!hunter2 one]":         "a value starts with !",
		"backup.dir: !!hunter2 one":               "a value starts with !",
		"backup.dir: ! hunter2":                   "a value starts with !",
		"backup.age_identity_file: &hunter2":      "a value starts with &",
		"s3.session_token: &used !hunter2 secret": "a value starts with !",
	} {
		_, _, err := settingsCase{file: "port: 1\n" + line}.read(t)
		if wantUsage(t, err, backup.ConfigFile+":2: "+want); strings.Contains(err.Error(), "hunter2") {
			t.Errorf("got %q; want no value in it", err)
		}
	}
	_, err := parseContexts("f", []byte("contexts:\n- name: !hunter2 a\n  store_dir: /a"))
	wantUsage(t, err, "f:2: a value starts with !")

	cs, err := parseContexts("f", []byte("current: 007\ncontexts:\n- {name: 2027-01-08, store_dir: /a}"))
	if err != nil || cs.Current != "007" || cs.List[0].Name != "2027-01-08" {
		t.Errorf("got %+v, %v; want the names as typed", cs, err)
	}
}

func TestEnvFileRefusesInvalidBytes(t *testing.T) {
	read := fileErrors(t, storeEnvFile)
	for _, line := range []string{"AWS_SECRET_ACCESS_KEY=hunter2\xe9", "AWS_SECRET_ACCESS_KEY='hunter2\x00'", "MBX_BACKUP_DIR=\"/hunter2/caf\xe9\""} {
		_, err := read("# caf\xe9\nMBX_RELAY_PORT=1 # caf\xe9\n" + line)
		if wantUsage(t, err, storeEnvFile+":3: the value has bytes that are not text"); strings.Contains(err.Error(), "hunter2") || strings.Contains(err.Error(), "\n") {
			t.Errorf("got %q; want one error, without the value", err)
		}
	}
	existing := filepath.Join(t.TempDir(), "caf\xe9")
	if err := os.Mkdir(existing, 0o700); err != nil {
		t.Skipf("this file system requires UTF-8 names: %v", err)
	}
	if s, err := read("MBX_BACKUP_DIR=" + existing); err != nil || s.BackupDir != existing {
		t.Errorf("got %q, %v; want the existing folder", s.BackupDir, err)
	}
}
