package config

import (
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/backup"
)

const (
	plantedSecret = "Zq7Xk9Wv3Jb5"
	alertsSample  = `
channels:
  ops: {type: slack, url: "https://hooks.example/` + plantedSecret + `"}
  mail:
    type: smtp
    host: mail.example
    user: relay
    password: ` + plantedSecret + `
    from: Relay <relay@example.org>
    to: '"Lee, Ann" <ann@example.org>, bob@example.org'
rules:
  - channels: [mail]
    quiet: 10pm-7am
`
)

// damagedCopies returns text with one editing mistake in each copy.
func damagedCopies(text string) (copies []string) {
	for _, at := range regexp.MustCompile(`: |\n *|["'={}\[\],]`).FindAllStringIndex(text, -1) {
		before, separator, after := text[:at[0]], text[at[0]:at[1]], text[at[1]:]
		copies = append(copies, before+after, before+" "+after, before+separator[:1]+after)
		for _, stray := range []string{`"`, "'", " ", "\t", "*", "!", "\n", "\xe9"} {
			copies = append(copies, before+separator+stray+after)
		}
	}
	lines := strings.SplitAfter(text, "\n")
	for i, line := range lines {
		indent := line[:len(line)-len(strings.TrimLeft(line, " "))]
		pasted := line[:strings.IndexAny(line, ":=")+1] + " " + plantedSecret + "\n"
		for _, edited := range []string{"", line + line, pasted, indent + plantedSecret + ":\n" + line} {
			copies = append(copies, strings.Join(slices.Concat(lines[:i], []string{edited}, lines[i+1:]), ""))
		}
	}
	return copies
}

// fileErrors returns a function that saves a file in a store and reads the settings.
func fileErrors(t *testing.T, name string) func(text string) (Settings, error) {
	path := filepath.Join(mustRead(t, settingsCase{}).StoreDir, name)
	if name == "alerts.yaml" {
		t.Setenv("MBX_ALERTS_FILE", path)
	}
	return func(text string) (Settings, error) {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		s, err := Bind(&cobra.Command{}).Read()
		_, alertsErr := s.Alerts.Delivery()
		return s, errors.Join(err, alertsErr)
	}
}

//test:slow
func TestDamagedFilesNameTheLineAndNoSecret(t *testing.T) {
	for name, sample := range map[string]string{
		"alerts.yaml": alertsSample,
		backup.ConfigFile: "public_url: 'https://relay.example'\nheartbeat_url: 'https://beat.example/" + plantedSecret + "'\nbackup:\n  schedule: 0 3 * * *\n" +
			"s3:\n  secret_access_key: " + plantedSecret + "\nalerts:" + strings.ReplaceAll(alertsSample, "\n", "\n  "),
		storeEnvFile: strings.ReplaceAll("MBX_RELAY_PORT=7374\nMBX_RELAY_KEY=$==\nMBX_BACKUP_SCHEDULE='0 3 * * *'\nAWS_SECRET_ACCESS_KEY='$'\n"+
			"MBX_RELAY_DATABASE_URL=postgres://relay:$@db.example/mbx?sslmode=require\n"+
			`MBX_ALERTS='{"channels":{"ops":{"type":"slack","url":"https://hooks.example/$"}}}'`+"\n", "$", plantedSecret),
	} {
		t.Run(name, func(t *testing.T) {
			read, position := fileErrors(t, name), regexp.MustCompile(name+`(:|\).*: line )[1-9]\d*\b.*: \S`)
			if _, err := read(sample); err != nil {
				t.Fatal(err)
			}
			copies, refused := damagedCopies(sample), 0
			for _, text := range copies {
				if _, err := read(text); err != nil {
					refused++
					for line := range strings.Lines(err.Error()) {
						located := position.MatchString(line) || strings.Contains(line, "sets no variable")
						if !located || strings.Contains(line, plantedSecret[3:8]) {
							t.Errorf("got %q for %q", line, text)
						}
					}
				}
			}
			if refused < len(copies)/3 {
				t.Errorf("only %d of %d copies were refused", refused, len(copies))
			}
		})
	}
}

func TestErrorsPointAtTheKey(t *testing.T) {
	nested := "alerts:" + strings.ReplaceAll(alertsSample, "\n", "\n  ")
	for _, tt := range []struct{ old, damaged, line, cause string }{
		{"relay@example.org", "relay", "9", "channel mail: from must be"},
		{"user:", "Usr:", "7", `channel mail: unknown key "Usr"`},
		{"user: relay", "Port: x", "7", "Port requires an integer"},
		{"user:", "host:", "7", "also on line 6"},
		{"Relay <", `"Relay" <`, "9", "put single quotes"},
		{"10pm", "late", "13", "rule 1: quiet must be"},
		{"rules:", "rule:", "11", `unknown key "rule"`},
		{"ops:", "o p s:", "3", "a name must be"},
	} {
		for name, sample := range map[string]string{"alerts.yaml": alertsSample, backup.ConfigFile: nested} {
			t.Run(name, func(t *testing.T) {
				_, err := fileErrors(t, name)(strings.Replace(sample, tt.old, tt.damaged, 1))
				if want := regexp.MustCompile(`(yaml:|: line )` + tt.line + ": .*" + tt.cause); err == nil || !want.MatchString(err.Error()) {
					t.Errorf("got %v; want %s", err, want)
				}
			})
		}
	}
}

// Any text is a valid path, which later errors and "config show" would print.
func TestSecretJoinedToAPathIsRefused(t *testing.T) {
	for name, text := range map[string]string{
		storeEnvFile:      "MBX_RELAY_TLS_KEY=/key.pemMBX_RELAY_KEY=" + plantedSecret,
		backup.ConfigFile: "tls_key: '/key.pem\ns3.session_token: " + plantedSecret + "'",
	} {
		s, err := fileErrors(t, name)(text)
		if wantUsage(t, err, name+":1 contains another setting"); s.TLSKey != "" {
			t.Errorf("got the path %q", s.TLSKey)
		}
	}
}

func TestMisplacedComments(t *testing.T) {
	read := fileErrors(t, backup.ConfigFile) // clears the environment
	_, err := read("// web\nport: 80\n")
	wantUsage(t, err, ":1: invalid YAML: start a comment with #")
	t.Setenv("MBX_RELAY_PORT", "80 # web") // as systemd and Docker pass it on
	_, err = read("bind: 127.0.0.1\n")
	wantUsage(t, err, "a comment needs a line of its own")
}
