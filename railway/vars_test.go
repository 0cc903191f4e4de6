package railway_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/railway"
)

// The command of Shell, run by a shell, hands Railway's tool each variable as it is.
func TestShell(t *testing.T) {
	dir := t.TempDir()
	file := filepath.Join(dir, "it's a key")
	if err := os.WriteFile(file, []byte("{\"seed\": \"a b\"}\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	tool := "#!/bin/sh\nfor a; do printf '%s\\n' \"$a\"; done\n"
	if err := os.WriteFile(filepath.Join(dir, "railway"), []byte(tool), 0o700); err != nil {
		t.Fatal(err)
	}
	identity := filepath.Join(dir, "backup.key")
	if err := os.WriteFile(identity, []byte("AGE-SECRET-KEY-1\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	list := railway.Vars(railway.VarOptions{PublicURL: "https://relay.example/$(id)", Cloudflare: true, KeyFile: file,
		Bucket: "backups", IdentityFile: identity, Recipient: "age1"})
	cmd := exec.Command("sh")
	cmd.Env = []string{"PATH=" + dir + ":" + os.Getenv("PATH")}
	cmd.Stdin = strings.NewReader(railway.Shell(list))
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	want := []string{"variables", "--skip-deploys"}
	for _, v := range list {
		value := v.Value
		switch v.Name {
		case "MBX_RELAY_KEY":
			value = `{"seed": "a b"}`
		case "MBX_BACKUP_AGE_IDENTITY":
			value = "AGE-SECRET-KEY-1"
		case "MBX_BACKUP_URL":
			value = "s3://${{backups.BUCKET}}/relay"
		}
		want = append(want, "--set", v.Name+"="+value)
	}
	if got := strings.TrimSuffix(string(out), "\n"); got != strings.Join(want, "\n") {
		t.Errorf("got\n%s\nwant\n%s", got, strings.Join(want, "\n"))
	}

	// Without a key nothing is set: an empty one would erase the service's.
	for _, lose := range []func() error{func() error { return os.WriteFile(file, []byte("\n\n"), 0o600) }, func() error { return os.Remove(file) }} {
		if err := lose(); err != nil {
			t.Fatal(err)
		}
		cmd := exec.Command("sh")
		cmd.Env, cmd.Stdin = []string{"PATH=" + dir + ":" + os.Getenv("PATH")}, strings.NewReader(railway.Shell(list))
		if out, err := cmd.Output(); err == nil || len(out) > 0 {
			t.Errorf("without a key: got %v, %s; want nothing to be run", err, out)
		}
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
