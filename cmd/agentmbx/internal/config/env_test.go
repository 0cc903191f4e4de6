package config

import (
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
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
			s, _, err := settingsCase{env: map[string]string{name: text}}.read(t)
			got := strings.Join(s.SpellingWarnings(), "\n")
			if err := s.CheckSpelling(); err != nil {
				got += err.Error()
			}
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

// A misspelling is an error only if it leaves the relay without a protection.
func TestMisspeltProtections(t *testing.T) {
	identity := testkit.AgeIdentity()
	for _, tt := range []struct {
		typo, given, value string // given is the variable that makes it harmless
	}{
		{"MBX_AUTHORITY", "MBX_RELAY_AUTHORITY", "host-key"},
		{"mbx_relay_authority", "MBX_RELAY_AUTHORITY", "approval"},
		{"MBX_KEY", "MBX_RELAY_KEY", "a key"},
		{"MBX_KEY_FILE", "MBX_RELAY_KEY", "a key"},
		{"MBX_AGE_RECIPIENT", "MBX_BACKUP_AGE_RECIPIENT", identity.Recipient().String()},
		{"MBX_AGE_IDENTITY", "MBX_BACKUP_AGE_IDENTITY_FILE", "backup.key"},
		{"MBX_AGE_IDENTITY_FILE", "MBX_BACKUP_AGE_IDENTITY", identity.String()},
		{"MBX_BACKUPS_URL", "MBX_BACKUP_URL", "s3://bucket/relay"},
	} {
		t.Run(tt.typo, func(t *testing.T) {
			s, _, err := settingsCase{env: map[string]string{tt.typo: "x", "MBX_PORT": "80"}}.read(t)
			testkit.NoError(t, err)
			if err := s.CheckSpelling(); err == nil || !strings.Contains(err.Error(), tt.typo) || strings.Contains(err.Error(), "MBX_PORT") {
				t.Errorf("alone: got %v; want an error about it, and not about MBX_PORT", err)
			}
			s, _, err = settingsCase{env: map[string]string{tt.typo: "x", tt.given: tt.value}}.read(t)
			testkit.NoError(t, err)
			if err := s.CheckSpelling(); err != nil || !strings.Contains(strings.Join(s.SpellingWarnings(), "\n"), tt.typo) {
				t.Errorf("beside %s: got %v and %q; want only a warning", tt.given, err, s.SpellingWarnings())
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
