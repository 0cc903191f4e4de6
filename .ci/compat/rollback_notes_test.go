package compat

import (
	"regexp"
	"strings"
	"testing"
)

// A release does not start with a setting that it does not know, in the file or in a variable.
func TestRollbackNotesNameNewSettings(t *testing.T) {
	t.Parallel()
	builds := append(selected(releases[v0100:]), current)
	olderVersions := readFile(t, current.source, "docs/deploy/older-versions.md")
	upgradePage := readFile(t, current.source, "docs/deploy/upgrade.md") + olderVersions
	railwayGuide := readFile(t, current.source, "docs/deploy/railway.md") + olderVersions
	for i, newer := range builds[1:] {
		version := textAt(newSandbox(t, newer).json("version"), "version")
		_, notes, _ := strings.Cut(upgradePage, "\n### Roll back from "+version+"\n")
		notes, _, _ = strings.Cut(notes, "\n## ")
		older := builds[i]
		for _, name := range settingNames(t, newer).without(settingNames(t, older)) {
			isVariable := name == strings.ToUpper(name)
			if isVariable {
				if code, _ := newSandbox(t, older).with(name + "=1").try("relay config check"); code == 0 {
					continue
				}
			}
			if !strings.Contains(notes, "`"+name+"`") {
				t.Errorf("the manual does not name %s under \"Roll back from %s\"", name, version)
			}
			if isVariable && !strings.Contains(railwayGuide, "railway variable delete "+name) {
				t.Errorf("the manual does not delete %s on Railway for a rollback from %s", name, version)
			}
		}
	}
}

// Version 0.10.0 does not know months, so it would not start after a rollback.
func TestAdvisedAgeSurvivesARollback(t *testing.T) {
	t.Parallel()
	warnings := textAt(newSandbox(t, current).with("MBX_RELAY_FORGET_AFTER=3m").json("relay config check"), "warnings")
	advice := regexp.MustCompile(`3 months as (\w+)`).FindStringSubmatch(warnings)
	if advice == nil {
		t.Fatalf("got the warnings %s; want advice on writing 3 months", warnings)
	}
	newSandbox(t, releases[v0100]).with("MBX_RELAY_FORGET_AFTER=" + advice[1]).run("relay config check")
}
