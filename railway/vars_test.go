package railway_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/railway"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// runShell runs the output of Shell in dir with a railway command that prints its
// arguments and standard input, and exits with code.
func runShell(t *testing.T, dir string, list []railway.Var, code string) (string, error) {
	t.Helper()
	tool := "#!/bin/sh\nprintf '[%s]' \"$@\"; echo; cat; exit " + code + "\n"
	testkit.NoError(t, os.WriteFile(filepath.Join(dir, "railway"), []byte(tool), 0o700))
	cmd := exec.Command("sh")
	cmd.Dir, cmd.Env, cmd.Stdin = dir, []string{"PATH=" + dir + ":" + os.Getenv("PATH")}, strings.NewReader(railway.Shell(list))
	out, err := cmd.Output()
	return string(out), err
}

func TestShell(t *testing.T) {
	const keyFile, key, identity = "-it's a key", "{\"seed\": \"a b\"}\n", "# a comment\nAGE-SECRET-KEY-1\n"
	dir := t.TempDir()
	write := func(name, text string) {
		testkit.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
	}
	write(keyFile, key)
	list := railway.Vars(railway.VarOptions{PublicURL: "https://relay.example/$(id)", Cloudflare: true, KeyFile: keyFile,
		Bucket: "backups", IdentityFile: "backup.key", Recipient: "age1"})

	if got, err := runShell(t, dir, list, "0"); err == nil || got != "" {
		t.Errorf("missing file: got %q, %v; want an error and nothing set", got, err)
	}
	write("backup.key", " \r\n\n")
	if got, err := runShell(t, dir, list, "0"); err == nil || got != "" {
		t.Errorf("blank file: got %q, %v; want an error and nothing set", got, err)
	}

	write("backup.key", identity)
	setKey := "[variable][set][MBX_RELAY_KEY][--stdin][--skip-deploys]\n" + key
	want := setKey + "[variable][set][MBX_BACKUP_AGE_IDENTITY][--stdin][--skip-deploys]\n" + identity + "[variable][set]"
	for _, v := range list {
		if v.File == "" {
			want += "[" + v.Name + "=" + v.Value + "]"
		}
	}
	want += "[--skip-deploys]\n"
	if got, err := runShell(t, dir, list, "0"); err != nil || got != want {
		t.Errorf("got %v\n%s\nwant\n%s", err, got, want)
	}
	if got, err := runShell(t, dir, list, "1"); err == nil || got != setKey {
		t.Errorf("failing CLI: got %q, %v; want an error after the first command", got, err)
	}
}

func TestShellNeverErasesTheKey(t *testing.T) {
	if got := railway.Shell(railway.Vars(railway.VarOptions{})); strings.Contains(got, "MBX_RELAY_KEY") {
		t.Errorf("without a key file: got %s; want MBX_RELAY_KEY left alone", got)
	}
}

func TestVars(t *testing.T) {
	seen := map[string]bool{}
	for _, v := range railway.Vars(railway.VarOptions{PublicURL: "https://relay.example", Cloudflare: true, KeyFile: "relay.key"}) {
		if seen[v.Name] || v.Why == "" || (v.Value == "") == (v.File == "") {
			t.Errorf("got %+v; want each once, with a value or a file, and why", v)
		}
		seen[v.Name] = true
	}
	for _, name := range []string{railway.EnvDockerfile, railway.EnvDraining, railway.EnvOverlap, railway.EnvHealthcheck, "MBX_RELAY_KEY", "MBX_RELAY_INIT"} {
		if !seen[name] {
			t.Errorf("%s is missing", name)
		}
	}
}
