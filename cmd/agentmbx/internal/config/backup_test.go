package config

import (
	"strings"
	"testing"
)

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
