package config

import (
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"filippo.io/age"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func TestMixedAgeKeys(t *testing.T) {
	classic, hybrid := testkit.AgeIdentity(), testkit.Must(age.GenerateHybridIdentity())
	const identity, recipient = "MBX_BACKUP_AGE_IDENTITY", "MBX_BACKUP_AGE_RECIPIENT"
	both := classic.String() + "\n" + hybrid.String()
	type env = map[string]string
	for name, tt := range map[string]struct {
		env   env
		warns bool
	}{
		"both kinds":    {env{identity: both}, true},
		"classic":       {env{identity: classic.String()}, false},
		"post-quantum":  {env{identity: hybrid.String()}, false},
		"recipient set": {env{identity: both, recipient: classic.Recipient().String()}, false},
		"unencrypted":   {env{identity: both, "MBX_BACKUP_ALLOW_UNENCRYPTED": "true"}, false},
	} {
		t.Run(name, func(t *testing.T) {
			got := strings.Join(new(Reader).Warnings(mustRead(t, settingsCase{env: tt.env})), "\n")
			if (got != "") != tt.warns || strings.Contains(got, "AGE-SECRET") {
				t.Errorf("got the warning %q; want one: %t, and no key", got, tt.warns)
			}
		})
	}
	_, _, err := settingsCase{env: env{recipient: classic.Recipient().String() + "," + hybrid.Recipient().String()}}.read(t)
	wantUsage(t, err, "can't mix post-quantum and classic recipients")

	_, _, err = settingsCase{env: env{recipient: hybrid.String()}}.read(t)
	wantUsage(t, err, "is a secret key")
	if strings.Contains(err.Error(), "AGE-SECRET") {
		t.Error("the error shows the key")
	}
}

func TestEncryptionProblem(t *testing.T) {
	dir, id := t.TempDir(), testkit.AgeIdentity()
	pipe := filepath.Join(dir, "pipe")
	testkit.NoError(t, syscall.Mkfifo(pipe, 0o600))
	const file, recipient = "MBX_BACKUP_AGE_IDENTITY_FILE", "MBX_BACKUP_AGE_RECIPIENT"
	type env = map[string]string
	for name, tt := range map[string]struct {
		env  env
		want string
	}{
		"missing":         {env{file: dir + "/none"}, "no such file"},
		"empty":           {env{file: writePrivate(t, dir+"/empty", "")}, "contains no age identity"},
		"cut short":       {env{file: writePrivate(t, dir+"/short", id.String()[:40])}, "line 1 is not an age identity"},
		"folder":          {env{file: dir}, "is not a regular file"},
		"pipe":            {env{file: pipe}, "is not a regular file"},
		"only a comma":    {env{recipient: ","}, "names no recipient"},
		"misspelt":        {env{"MBX_AGE_IDENTITY": id.String()}, "did you mean MBX_BACKUP_AGE_IDENTITY?"},
		"good":            {env{file: writePrivate(t, dir+"/good", id.String())}, ""},
		"recipient set":   {env{file: pipe, recipient: id.Recipient().String()}, ""},
		"not to encrypt":  {env{file: dir, "MBX_BACKUP_ALLOW_UNENCRYPTED": "true"}, ""},
		"no key is given": {nil, ""},
	} {
		t.Run(name, func(t *testing.T) {
			s := mustRead(t, settingsCase{env: tt.env})
			if got := s.EncryptionProblem; (got == "") != (tt.want == "") || !strings.Contains(got, tt.want) || strings.Contains(got, id.String()[16:40]) {
				t.Errorf("got %q; want %q, and no key", got, tt.want)
			}
		})
	}
}

func TestWaitingMail(t *testing.T) {
	const bucket, appendOnly = "backup:\n  url: s3://bucket/relay\n", "  append_only: true\n"
	database := map[string]string{"MBX_RELAY_DATABASE_URL": "postgres://relay@localhost/relay"}
	for _, tt := range []struct {
		settingsCase
		copies  bool
		warning string
	}{
		{settingsCase{name: "default", file: bucket}, true, ""},
		{settingsCase{name: "default without a bucket"}, true, ""},
		{settingsCase{name: "off", file: bucket + "  waiting_mail: off\n"}, false, ""},
		{settingsCase{name: "false", file: bucket + "  waiting_mail: false\n"}, false, ""},
		{settingsCase{name: "variable", file: bucket, env: map[string]string{"MBX_BACKUP_WAITING_MAIL": "OFF"}}, false, ""},
		{settingsCase{name: "append-only", file: bucket + appendOnly}, false, ""},
		{settingsCase{name: "append-only and on", file: bucket + appendOnly + "  waiting_mail: on\n"}, true, ""},
		{settingsCase{name: "append-only and true", file: bucket + appendOnly + "  waiting_mail: true\n"}, true, ""},
		{settingsCase{name: "PostgreSQL", file: bucket, env: database}, false, ""},
		{settingsCase{name: "PostgreSQL and on", file: bucket + "  waiting_mail: on\n", env: database}, false, "on PostgreSQL"},
		{settingsCase{name: "on without a bucket", file: "backup:\n  waiting_mail: on\n"}, true, "set MBX_BACKUP_URL"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			s := mustRead(t, tt.settingsCase)
			got := strings.Join(new(Reader).Warnings(s), "\n")
			if s.CopiesMail() != tt.copies || !strings.Contains(got, tt.warning) || tt.warning == "" && got != "" {
				t.Errorf("got %t and the warning %q; want %t and %q", s.CopiesMail(), got, tt.copies, tt.warning)
			}
		})
	}
	_, _, err := settingsCase{file: bucket + "  waiting_mail: sometimes\n"}.read(t)
	wantUsage(t, err, "on, off or auto")
}
