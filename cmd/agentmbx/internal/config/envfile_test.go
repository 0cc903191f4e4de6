package config

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"unicode/utf8"

	"filippo.io/age"
	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func TestParseEnvFile(t *testing.T) {
	for file, want := range map[string]string{
		"A=x":                          "x",
		"\ufeff# c\r\n; c\r\nA=x\r\n":  "x",
		"  A = x y \t\n":               "x y",
		"# c\rA=x\rB=y\r":              "x",
		"A=1\nA=2\n":                   "2",
		"A=\nB=x\n":                    "",
		"A=$HOME # text\n":             "$HOME # text",
		`A={"k":"v"}`:                  `{"k":"v"}`,
		`A='a "b" \n'`:                 `a "b" \n`,
		`A="a \"b\" \\ \$ \n"`:         `a "b" \ $ \n`,
		"A='one\nB=two'\n":             "one\nB=two",
		"A=one\\\ntwo\\ \\\\\nB=x\n":   `onetwo \`,
		`A='a' "b"c`:                   "abc",
		"B='\n'\n\nA=\"x\\\ny\"  \n\n": "xy",
	} {
		vars, errs := parseEnvFile("f", []byte(file), asSystemd)
		if e, ok := vars["A"]; !ok || e.text != want || errs != nil {
			t.Errorf("%q: got %q, %v; want %q", file, e.text, errs, want)
		}
	}
	for _, line := range []string{"export A=s3cret", "s3cret", "A='s3cret", "A: s3cret"} {
		vars, errs := parseEnvFile("f", []byte("B=\"\n\"\n"+line+"\nC=x\n"), asSystemd)
		if got := fmt.Sprint(errs); !strings.HasPrefix(got, "[f:3: ") || len(errs) != 1 || strings.Contains(got, "s3cret") || vars["C"].key.Line != 4 {
			t.Errorf("%q: got %s; want one error for line 3, without its text", line, got)
		}
	}
}

func TestEnvFileAsPeopleWriteIt(t *testing.T) {
	existing := writePrivate(t, filepath.Join(t.TempDir(), "key # old"), "")
	for file, want := range map[string]string{
		"export A=x":                 "x",
		"  export\tA='x y' # why":    "x y",
		"A=x # it's the \"old\" one": "x",
		"A=é\t#why":                  "é",
		"A= # none yet":              "",
		`A="x # y"`:                  "x # y",
		"A=x#y":                      "x#y",
		"A=#x":                       "#x",
		`A=x\ # y`:                   "x # y",
		`A={"to":"a #b"} # why`:      `{"to":"a #b"}`,
		"A=/mnt/disk #2/backups":     "/mnt/disk #2/backups",
		"A=" + existing:              existing,
		"A=/b #see docs/README.md":   "/b",
		"A=${HOME}":                  "${HOME}",
		"A='${B}'":                   "${B}",
		"export=1\nA=x":              "x",
	} {
		vars, errs := parseEnvFile("f", []byte(file+"\n"), asWritten)
		if e, ok := vars["A"]; !ok || e.text != want || errs != nil {
			t.Errorf("%q: got %q, %v; want %q", file, e.text, errs, want)
		}
	}
	for line, want := range map[string]string{
		"A='x": "f:2: a quote is not closed", "A: x": "f:2: expected NAME=value", "A=${B}": "f:2: variables and commands", `A="$(cat key)"`: "f:2: variables and commands",
		"A=$S3_SECRET": "f:2: variables and commands", "export A=x MBX_RELAY_PORT=1": "f:2: there is a second setting",
	} {
		if _, errs := parseEnvFile("f", []byte("B=1\n"+line), asWritten); len(errs) != 1 || !strings.HasPrefix(errs[0].Error(), want) {
			t.Errorf("%q: got %v; want %q", line, errs, want)
		}
	}
}

func TestOverriddenValuesAreReported(t *testing.T) {
	dir := t.TempDir()
	t.Chdir(dir)
	for name, value := range map[string]string{"MBX_RELAY_DIR": dir, "MBX_RELAY_PORT": "3", "PORT": "4", "MBX_LOG_LEVEL": "warn", "MBX_HEARTBEAT_URL": "https://a.example/s3cret"} {
		t.Setenv(name, value)
	}
	writePrivate(t, backup.ConfigFile, "port: 1\nbind: 127.0.0.2\nlog_level: Warn\nheartbeat_url: https://b.example/s3cret\n")
	writePrivate(t, storeEnvFile, "MBX_RELAY_BIND=127.0.0.3\nAWS_ENDPOINT_URL_S3=https://a\nAWS_ENDPOINT_URL=https://b\nMBX_BACKUP_KEEP=1\nMBX_BACKUP_KEEP=2\n")
	r := Bind(&cobra.Command{})
	if _, err := r.Read(); err != nil {
		t.Fatal(err)
	}
	const want = `port in agentmbx.yaml:1 is ignored, because MBX_RELAY_PORT overrides it
PORT is ignored, because MBX_RELAY_PORT overrides it
bind in agentmbx.yaml:2 is ignored, because MBX_RELAY_BIND in agentmbx.env:1 overrides it
MBX_BACKUP_KEEP in agentmbx.env:4 is ignored, because MBX_BACKUP_KEEP in agentmbx.env:5 overrides it
AWS_ENDPOINT_URL in agentmbx.env:3 is ignored, because AWS_ENDPOINT_URL_S3 in agentmbx.env:2 overrides it
heartbeat_url in agentmbx.yaml:4 is ignored, because MBX_HEARTBEAT_URL overrides it`
	if got := strings.ReplaceAll(strings.Join(r.overrideWarnings(), "\n"), dir+"/", ""); got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
}

const awkwardValue = "a b\"c'd$e`f\\g\n#h\\"

func FuzzEnvFile(f *testing.F) {
	f.Add(awkwardValue)
	f.Add("A='x\n")
	f.Add("\x00")
	f.Fuzz(func(t *testing.T, value string) {
		parseEnvFile("f", []byte(value), asWritten)
		if strings.Contains(value, "\r") || !utf8.ValidString(value) {
			return
		}
		for _, dialect := range []envDialect{asSystemd, asWritten} {
			vars, errs := parseEnvFile("f", []byte(formatEnvLine("A", value)), dialect)
			if strings.ContainsAny(value, "\x00\ufffd") {
				testkit.Equal(t, "errors for a value that is not text", len(errs), 1)
			} else if vars["A"].text != value || len(vars) != 1 || errs != nil {
				t.Errorf("got %q, %v; want %q", vars["A"].text, errs, value)
			}
		}
	})
}

func TestShellReadsAnEnvLine(t *testing.T) {
	if got, err := exec.Command("sh", "-c", formatEnvLine("A", awkwardValue)+`printf %s "$A"`).Output(); err != nil || string(got) != awkwardValue {
		t.Errorf("got %q, %v; want %q", got, err, awkwardValue)
	}
}

func writePrivate(t *testing.T, path, text string) string {
	t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestStoreEnvFile(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("MBX_RELAY_DIR", dir)
	t.Setenv("MBX_RELAY_PORT", "3")
	writePrivate(t, filepath.Join(dir, backup.ConfigFile), "port: 1\nbind: 127.0.0.2\nlog_level: Warn\n")
	path := writePrivate(t, filepath.Join(dir, storeEnvFile),
		"MBX_RELAY_PORT=2\nMBX_RELAY_BIND=127.0.0.3\nMBX_RELAY_KEY_FILE="+writePrivate(t, filepath.Join(dir, "k"), "seed\n"))
	r := Bind(&cobra.Command{})
	s, err := r.Read()
	if got := fmt.Sprint(s.Port, " ", s.Bind, " ", s.LogLevel, " ", s.Key); err != nil || got != "3 127.0.0.3 warn seed" {
		t.Errorf("got %s, %v; want the environment first, then agentmbx.env, then agentmbx.yaml", got, err)
	}

	wantError := func(want string) {
		t.Helper()
		if _, err := r.Read(); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "s3cret") {
			t.Errorf("got %v; want %q and no secret", err, want)
		}
	}
	for text, want := range map[string]string{
		"MBX_RELAY_AUTHORTY=approval":                "did you mean MBX_RELAY_AUTHORITY?",
		"MBX_RELAY_DIR=/elsewhere":                   ":1: this file cannot set",
		"HTTPS_PROXY=http://s3cret@proxy":            ":1: this file cannot set that variable: it holds only the settings",
		"# only a comment":                           "sets no variable",
		"MBX_RELAY_AUTHORITY=":                       ":1: MBX_RELAY_AUTHORITY is empty",
		"s3cret=":                                    ":1: this file cannot set",
		"\nMBX_BACKUP_AGE_IDENTITY=s3cret":           "MBX_BACKUP_AGE_IDENTITY in " + path + ":2 is refused",
		"MBX_RELAY_KEY=s3cret\nMBX_RELAY_KEY_FILE=k": "MBX_RELAY_KEY_FILE is also set",
	} {
		writePrivate(t, path, text)
		wantError(want)
	}
	if err := os.Chmod(writePrivate(t, path, ""), 0o644); err != nil {
		t.Fatal(err)
	}
	wantError("chmod")
	if err := os.Remove(path); err != nil {
		t.Fatal(err)
	}
	wantError("no such file") // a reload must not drop the settings
}

func TestRecipientIsDerived(t *testing.T) {
	id := testkit.AgeIdentity()
	other := testkit.AgeIdentity()
	hybrid, _ := age.GenerateHybridIdentity()
	file := func(ids ...fmt.Stringer) (path string) {
		var text string
		for _, id := range ids {
			text += id.String() + "\n"
		}
		return writePrivate(t, filepath.Join(t.TempDir(), "ids"), text)
	}
	type env = map[string]string
	for name, c := range map[string]struct {
		env  env
		want string
	}{
		"variable":      {env{"MBX_BACKUP_AGE_IDENTITY": id.String()}, id.Recipient().String()},
		"file":          {env{"MBX_BACKUP_AGE_IDENTITY_FILE": file(id, other)}, id.Recipient().String() + "," + other.Recipient().String()},
		"post-quantum":  {env{"MBX_BACKUP_AGE_IDENTITY_FILE": file(id, hybrid)}, hybrid.Recipient().String()},
		"recipient set": {env{"MBX_BACKUP_AGE_IDENTITY": id.String(), "MBX_BACKUP_AGE_RECIPIENT": other.Recipient().String()}, other.Recipient().String()},
		"opted out":     {env{"MBX_BACKUP_AGE_IDENTITY": id.String(), "MBX_BACKUP_ALLOW_UNENCRYPTED": "true"}, ""},
		"missing file":  {env{"MBX_BACKUP_AGE_IDENTITY_FILE": "$HOME/none"}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			if s, _, err := (settingsCase{env: c.env}).read(t); err != nil || s.AgeRecipient != c.want {
				t.Errorf("got %.70q, %v; want %.70q", s.AgeRecipient, err, c.want)
			}
		})
	}
}
