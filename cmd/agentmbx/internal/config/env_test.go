package config

import (
	"strings"
	"testing"
)

func TestMisspeltVariables(t *testing.T) {
	for _, tt := range []struct {
		variable, want string // want is "" if there is no suggestion
		refused        bool
	}{
		{"MBX_AUTHORITY=hunter2", "MBX_RELAY_AUTHORITY", false},
		{"MBX_AUTHORTY=hunter2", "MBX_RELAY_AUTHORITY", false},
		{"MBX_REALY_AUTHORITY=hunter2", "MBX_RELAY_AUTHORITY", false},
		{"mbx_relay_authority=hunter2", "MBX_RELAY_AUTHORITY", false},
		{"MBX_RESTORE_IF_EMPTY=hunter2", "MBX_RELAY_RESTORE_IF_EMPTY", false},
		{"MBX_BACKUPS_URL=hunter2", "MBX_BACKUP_URL", false},
		{"MBX_KEY_FILE=hunter2", "MBX_RELAY_KEY_FILE", false},
		{"MBX_PORT=80", "MBX_RELAY_PORT", false},
		{"MBX_KEEP_DAILY=7", "MBX_BACKUP_KEEP_DAILY", false},
		{"MBX_DAILY_KEEP=7", "MBX_BACKUP_KEEP_DAILY", false},
		{"MBX_HEARTBEAT=hunter2", "MBX_HEARTBEAT_URL", false},
		{"MBX_AGE_IDENTITY=hunter2", "MBX_BACKUP_AGE_IDENTITY", false},
		{"MBX_RETENTION=30", "MBX_RELAY_RETENTION_DAYS", false},
		{"MBX_S3_REGION=auto", "AWS_REGION", false},
		{"MBX_RELAY_HEARTBEAT=hunter2", "MBX_HEARTBEAT_URL", true},
		{"MBX_RELAY_BACKUP_URL=hunter2", "MBX_BACKUP_URL", true},
		{"MBX_AUTHORITY=", "", false},
		{"MBX_FROM=x", "", false},
		{"MBX_NAME=x", "", false},
		{"MBX_PORT=tcp://127.0.0.1:80", "", false},
		{"MBX_SERVICE_HOST=127.0.0.1", "", false},
		{"MBX_TEST_KEY=x", "", false},
		{"MBX_TEST_POSTGRES=x", "", false},
		{"MBX_HOME=x", "", false},
		{"MBX_HOST=x", "", false},
		{"MBX_ACCOUNT_TOKEN_FILE=x", "", false},
		{"MBX_BIN=x", "", false},
	} {
		t.Run(tt.variable, func(t *testing.T) {
			name, text, _ := strings.Cut(tt.variable, "=")
			_, _, err := settingsCase{env: map[string]string{name: text}}.read(t)
			got := strings.Join(VariableWarnings(), "\n")
			warnsToo := tt.refused && got != ""
			if (err != nil) != tt.refused || warnsToo {
				t.Fatalf("got error %v and warnings %q; want refused = %v", err, got, tt.refused)
			}
			if tt.refused {
				got = err.Error()
			}
			asWanted := got == ""
			if tt.want != "" {
				asWanted = strings.Contains(got, "did you mean "+tt.want+"?")
			}
			if !asWanted || strings.Contains(got, "hunter2") {
				t.Errorf("got %q; want the suggestion %q and no value", got, tt.want)
			}
		})
	}
}

func TestKeepDailyErrorAdvisesANumber(t *testing.T) {
	for _, text := range []string{"7d", "7 days", "off"} {
		_, _, err := settingsCase{env: map[string]string{"MBX_BACKUP_KEEP_DAILY": text}}.read(t)
		if err == nil || !strings.Contains(err.Error(), "such as 7, or 0 to turn it off") {
			t.Errorf("%s: got %v; want the advice to write 7 or 0", text, err)
		}
	}
}

// A variable that the file cannot set is not taken for a misspelt setting.
func TestAdviceForAKnownVariable(t *testing.T) {
	settings := settingVariables(declaredSettings()[1:])
	for name, want := range map[string]string{
		"MBX_RELAY_DIR":  "remove the line",
		"MBX_RELAY_URL":  "it holds only the settings",
		"MBX_KEEP_DAILY": "did you mean MBX_BACKUP_KEEP_DAILY?",
	} {
		if got := adviceForVariable(name, settings); !strings.Contains(got, want) {
			t.Errorf("%s: got %q; want %q", name, got, want)
		}
	}
}
