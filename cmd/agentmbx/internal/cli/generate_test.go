package cli

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
)

// The generated pages in docs must be up to date and independent of the environment.
func TestGeneratedDocsAreFresh(t *testing.T) {
	for name, value := range map[string]string{ // values that must not leak into a page
		"HOME": "/home/reader", "USER": "reader", "MBX_HOME": "/srv/host", "MBX_RELAY_DIR": "/srv/relay",
		"RAILWAY_SERVICE_NAME": "relay", "RAILWAY_VOLUME_MOUNT_PATH": "/data", "RAILWAY_PUBLIC_DOMAIN": "mail.example",
	} {
		t.Setenv(name, value)
	}
	const docs = "../../../../docs/reference"
	want := map[string][]byte{"settings.md": config.Page()}
	for _, p := range cliPages() {
		want[filepath.Join("cli", p.Name)] = p.Text
	}
	for name, text := range want {
		got, err := os.ReadFile(filepath.Join(docs, name))
		if err != nil || !bytes.Equal(got, text) {
			t.Errorf("docs/reference/%s is out of date (%v): run make docs", name, err)
		}
		gainedSrv := bytes.Contains(text, []byte("/srv/")) && !bytes.Contains(got, []byte("/srv/"))
		if bytes.Contains(text, []byte("/home/reader")) || gainedSrv {
			t.Errorf("docs/reference/%s shows a path of the machine that makes it", name)
		}
	}
	exists, err := filepath.Glob(filepath.Join(docs, "cli", "*"))
	if err != nil {
		t.Fatal(err)
	}
	for _, path := range exists {
		if _, ok := want[filepath.Join("cli", filepath.Base(path))]; !ok {
			t.Errorf("%s documents no command: run make docs", path)
		}
	}
}

func TestConnectionOptionsAreDescribedOnce(t *testing.T) {
	pages := map[string]string{}
	var markdown strings.Builder
	for _, p := range cliPages() {
		pages[p.Name] = string(p.Text)
		markdown.Write(p.Text)
	}
	for _, p := range manPages() {
		pages[p.Name] = string(p.Text)
	}
	status, _, err := Tree().Find([]string{"relay", "status"})
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"ca-file", "config", "context", "store-dir", "token-file", "url"} {
		_, usage := pflag.UnquoteUsage(status.Flag(name))
		if n := strings.Count(markdown.String(), "| "+usage+" |"); n != 1 {
			t.Errorf("--%s: got %d descriptions; want 1", name, n)
		}
	}
	for name, want := range map[string]string{
		"README.md":                     "PEM file of the private CA",
		"agentmbx-relay-status.1":       "PEM file of the private CA",
		"agentmbx-relay-rekey.md":       "(README.md#connection-options): `--config`, `--context`, `--store-dir`.",
		"agentmbx-relay-context-add.md": "| `--url URL` |", // it has another meaning there
	} {
		if !strings.Contains(pages[name], want) {
			t.Errorf("%s lacks %q", name, want)
		}
	}
}

func TestEveryFlagHasUsage(t *testing.T) {
	eachCommand(t, func(t *testing.T, cmd *cobra.Command) {
		cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
			if strings.TrimSpace(f.Usage) == "" {
				t.Errorf("--%s: got no usage text", f.Name)
			}
		})
	})
}

// The man pages cover the same commands as the Markdown pages.
func TestManPages(t *testing.T) {
	var man, cli []string
	for _, p := range manPages() {
		man = append(man, strings.TrimSuffix(p.Name, ".1"))
		if !bytes.Contains(p.Text, []byte(manDate)) || !bytes.Contains(p.Text, []byte("\n.SH EXAMPLES\n")) {
			t.Errorf("%s lacks its date or its examples", p.Name)
		}
	}
	for _, p := range cliPages() {
		if p.Name != "README.md" {
			cli = append(cli, strings.TrimSuffix(p.Name, ".md"))
		}
	}
	if got, want := strings.Join(man, " "), strings.Join(cli, " "); got != want {
		t.Errorf("got pages %s; want %s", got, want)
	}
}
