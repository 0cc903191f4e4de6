package lint

import (
	"path"
	"regexp"
	"strings"
	"testing"
)

// unpublished matches the ways to send a reader to an address under the project's name. The
// project has published none, so a stranger could register one and supply the program.
// The module path is allowed wherever nothing is fetched from it.
var unpublished = regexp.MustCompile(`(?i)` + strings.Join([]string{
	`(://|git@)[\w.-]+\.(com|org|net|io|dev)[/:](r/|repos/|github\.com/)?agentmbx\b`,
	`\bagentmbx\.(com|org|net|io|dev|ai|app|github\.io)\b`,
	`\b(ghcr|docker|quay)\.io/agentmbx\b`,
	`\bagentmbx@[\w.-]+\.(com|org|net|io|dev)\b`,
	`github\.com/agentmbx/agentmbx/(releases|issues|security|blob|compare)\b`,
	`\b(go (install|get|run)|clone|docker pull) (-\S+ )*(github\.com/)?agentmbx/`,
	`agentmbx@latest`,
	`\bowner: agentmbx$`,
	`releases page|\bSecurity\W* tab\b|issue tracker`,
}, "|"))

// "Publishing" in docs/CONTRIBUTING.md says when to change this rule.
func TestNoUnpublishedAddress(t *testing.T) {
	t.Parallel()
	reachesUsers := func(name string) bool {
		if name == ".ci/install" { // a test, which installs from a local proxy
			return false
		}
		return !strings.HasSuffix(name, "_test.go") && !isTestdata(name) && path.Ext(name) != ".test"
	}
	for _, f := range readAll(t, reachesUsers) {
		for i, line := range strings.Split(f.text, "\n") {
			if address := findUnpublished(line); address != "" {
				t.Errorf("%s:%d: %q refers to an address that this project has not published", f.name, i+1, address)
			}
		}
	}
}

// findUnpublished returns the first match in line. It skips the slow pattern for most lines.
func findUnpublished(line string) string {
	lower := strings.ToLower(line)
	for _, word := range []string{"agentmbx", "releases", "security", "tracker"} {
		if strings.Contains(lower, word) {
			return unpublished.FindString(line)
		}
	}
	return ""
}

func TestUnpublishedAddressForms(t *testing.T) {
	t.Parallel()
	for line, want := range map[string]bool{
		"homepage: https://github.com/agentmbx/agentmbx":              true,
		"git clone git@github.com:agentmbx/agentmbx.git":              true,
		"see github.com/agentmbx/agentmbx/releases":                   true,
		"https://pkg.go.dev/github.com/agentmbx/agentmbx":             true,
		"go install github.com/agentmbx/agentmbx/cmd/agentmbx@v1.0.0": true,
		"The authors <agentmbx@users.noreply.github.com>":             true,
		"security@agentmbx.dev":                                       true,
		"docker run ghcr.io/agentmbx/agentmbx":                        true,
		"    owner: agentmbx":                                         true,
		"the repository's *Security* tab":                             true,
		"Download it from the releases page.":                         true,
		`import "github.com/agentmbx/agentmbx/relay"`:                 false,
		"https://github.com/kryptobaseddev/agentmbx":                  false,
		"go run ./cmd/agentmbx":                                       false,
	} {
		if got := findUnpublished(line) != ""; got != want {
			t.Errorf("%q: got a match: %v; want %v", line, got, want)
		}
	}
}
