package compat

import (
	"strings"
	"testing"
)

// A release does not start with a setting that it does not know, in the file or in a variable.
func TestRollbackNotesNameNewSettings(t *testing.T) {
	t.Parallel()
	version := textAt(newSandbox(t, current).json("version"), "version")
	notes := section(readFile(t, current.source, "docs/deploy/upgrade.md"), "### Roll back from "+version+"\n")
	notes, _, _ = strings.Cut(notes, "\n## ")
	railwayGuide := readFile(t, current.source, "docs/deploy/railway.md")
	for _, name := range settingNames(t, current).without(settingNames(t, release)) {
		isVariable := name == strings.ToUpper(name)
		if isVariable {
			if code, _ := newSandbox(t, release).with(name + "=1").try("relay config check"); code == 0 {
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
