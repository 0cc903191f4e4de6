package lint

import (
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

var (
	makeTarget = regexp.MustCompile("(?m)(?:`|^ *(?:\\$ )?)make ([a-z][a-z-]*)")
	makeRule   = regexp.MustCompile(`(?m)^([a-z][a-z-]*):`)
	variable   = regexp.MustCompile(`\bMBX_[A-Z0-9_]*[A-Z0-9]\b`)
)

// Every make target that a document names must exist.
func TestMakeTargets(t *testing.T) {
	t.Parallel()
	targets := make(map[string]bool)
	for _, f := range readAll(t, isMakefile) {
		for _, m := range makeRule.FindAllStringSubmatch(f.text, -1) {
			targets[m[1]] = true
		}
	}
	found := 0
	for _, p := range readAll(t, isPage) {
		for _, m := range makeTarget.FindAllStringSubmatch(p.text, -1) {
			found++
			if !targets[m[1]] {
				t.Errorf("%s: the Makefile has no target %s", p.name, m[1])
			}
		}
	}
	if found < 10 {
		t.Errorf("got %d make targets in the documents; want all of them", found)
	}
}

// secretFile matches a token or key file that a document has the reader create in the
// current folder.
var secretFile = regexp.MustCompile(`(?:^|[\s>])([\w-]+\.(?:token|key))\b`)

// .gitignore must cover the secret files that the documents create, so that a reader cannot
// commit one.
func TestSecretsAreIgnored(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, ".gitignore"), []byte(read(t, ".gitignore").text), 0o600); err != nil {
		t.Fatal(err)
	}
	if out, err := exec.Command("git", "init", "-q", dir).CombinedOutput(); err != nil {
		t.Fatalf("git init: %v\n%s", err, out)
	}
	found := map[string]bool{"studio/keys.json": true} // the tutorial creates that home in the working folder
	for _, p := range readAll(t, isPage) {
		for _, m := range secretFile.FindAllStringSubmatch(p.text, -1) {
			found[m[1]] = true
		}
	}
	for name := range found {
		if err := exec.Command("git", "-C", dir, "check-ignore", "-q", name).Run(); err != nil {
			t.Errorf(".gitignore lacks %s: %v", name, err)
		}
	}
	if len(found) < 5 {
		t.Errorf("got %v; want the relay's key and the tokens", found)
	}
}

// Every variable that a document names must be used by the program, the Makefile or a test.
func TestVariables(t *testing.T) {
	t.Parallel()
	known := make(map[string]bool)
	readsVariables := func(name string) bool {
		if isMakefile(name) || name == ".ci/run" {
			return true
		}
		return path.Ext(name) == ".go" && !strings.HasPrefix(name, "docs/")
	}
	for _, f := range readAll(t, readsVariables) {
		for _, name := range variable.FindAllString(f.text, -1) {
			known[name] = true
		}
	}
	settings := read(t, "docs/reference/settings.md")
	for _, name := range variable.FindAllString(settings.text, -1) {
		known[name] = true
	}
	found := 0
	for _, p := range readAll(t, isPage) {
		for _, name := range variable.FindAllString(p.text, -1) {
			found++
			if !known[name] {
				t.Errorf("%s: nothing reads %s", p.name, name)
			}
			if relayVariable(name) && !strings.Contains(settings.text, name) {
				t.Errorf("%s: %s is no setting in docs/reference/settings.md", p.name, name)
			}
		}
	}
	if found < 50 {
		t.Errorf("got %d variables in the documents; want all of them", found)
	}
}

// Every variable that a command reads must be in the reference.
func TestSettingsPageHasEveryVariable(t *testing.T) {
	t.Parallel()
	page := read(t, "docs/reference/settings.md").text
	literal := regexp.MustCompile(`"(MBX_[A-Z0-9_]*[A-Z0-9])"`)
	isCommand := func(name string) bool {
		return isProgram(name) && matches("cmd/agentmbx cmd/agentmbx/internal/... relay/host/worker relay/host/mcp", path.Dir(name))
	}
	for _, f := range readAll(t, isCommand) {
		for _, m := range literal.FindAllStringSubmatch(f.text, -1) {
			if !strings.Contains(page, "`"+m[1]+"`") {
				t.Errorf("%s reads %s, which is not in docs/reference/settings.md: add it to otherVariables and run make docs", f.name, m[1])
			}
		}
	}
}

// relayVariable reports whether name has a prefix under which the relay rejects unknown variables.
func relayVariable(name string) bool {
	if name == "MBX_RELAY_LIMIT" || name == "MBX_RELAY_URL" || name == "MBX_ADMIN_URL" || name == "MBX_ADMIN_TOKEN_FILE" {
		return false
	}
	for _, prefix := range []string{"MBX_RELAY_", "MBX_BACKUP_", "MBX_DRILL_", "MBX_ADMIN_", "MBX_METRICS"} {
		if strings.HasPrefix(name, prefix) {
			return true
		}
	}
	return false
}
