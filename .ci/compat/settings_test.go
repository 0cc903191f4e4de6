package compat

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"
)

var (
	settingsRow = regexp.MustCompile("(?m)^\\| (`[^|]*) \\| ([^|]*) \\|")
	codeSpan    = regexp.MustCompile("`[^`]+`")
)

// settingsTable returns the first two cells of each row in a binary's table of settings.
func settingsTable(t *testing.T, b build) [][]string {
	s := newSandbox(t, b)
	s.run("generate settings settings.md")
	return settingsRow.FindAllStringSubmatch(readFile(t, s.dir, "settings.md"), -1)
}

// settingNames returns the keys and variables in a binary's table of settings.
func settingNames(t *testing.T, b build) set {
	found := set{}
	for _, row := range settingsTable(t, b) {
		for _, name := range codeSpan.FindAllString(row[1], -1) {
			found[strings.Trim(name, "`")] = true
		}
	}
	return found
}

func TestSettings(t *testing.T) {
	t.Parallel()
	requireKept(t, 110, func(b build) set { return settingNames(t, b) })
}

// TestVariables also covers the variables that are not relay settings.
//
//test:api
func TestVariables(t *testing.T) {
	requireKept(t, 50, func(b build) set { return constants(t, b, `^(MBX|IBEX|RAILWAY)(_[A-Z0-9]+)+$`) })
}

// changedDefaults compares the defaults that list returns, by setting. The release must have at least minimum.
func changedDefaults(t *testing.T, minimum int, list func(build) map[string]string) (changes []string) {
	t.Helper()
	got, want := list(current), list(release)
	if len(want) < minimum {
		t.Fatalf("the release has %d defaults; want at least %d", len(want), minimum)
	}
	for _, setting := range slices.Sorted(maps.Keys(want)) {
		if value, kept := got[setting]; !kept {
			changes = append(changes, fmt.Sprintf("the default of %s is not fixed; the release has %q", setting, want[setting]))
		} else if value != want[setting] {
			changes = append(changes, fmt.Sprintf("the default of %s is %q; the release has %q", setting, value, want[setting]))
		}
	}
	return changes
}

// TestDocumentedDefaults compares the literal values in the table of settings. It covers the
// evidence commands, which have no config show.
func TestDocumentedDefaults(t *testing.T) {
	t.Parallel()
	changes := changedDefaults(t, 45, func(b build) map[string]string {
		defaults := map[string]string{}
		for _, row := range settingsTable(t, b) {
			setting, values := strings.Trim(codeSpan.FindString(row[1]), "`"), codeSpan.FindAllString(row[2], -1)
			if len(values) > 0 || row[2] == "none" {
				defaults[setting] = strings.Join(values, " ")
			}
		}
		return defaults
	})
	requireIntended(t, changes)
}

// TestEffectiveDefaults compares the values that a relay would use, including derived ones.
func TestEffectiveDefaults(t *testing.T) {
	t.Parallel()
	identity := strings.TrimSpace(newSandbox(t, current).run("relay keygen --age"))
	var changes []string
	for name, env := range map[string][]string{
		"no variables": {"MBX_RELAY_DIR="},
		"on Railway": {"MBX_RELAY_DIR=", "RAILWAY_ENVIRONMENT_NAME=test", "RAILWAY_SERVICE_NAME=test", "RAILWAY_DEPLOYMENT_ID=test",
			"RAILWAY_VOLUME_MOUNT_PATH=/no/such/volume", "RAILWAY_PUBLIC_DOMAIN=relay.invalid", "MBX_RELAY_AUTHORITY=host-key"},
		"with an age identity": {"MBX_BACKUP_AGE_IDENTITY=" + identity},
		"with little memory":   {"MBX_RELAY_MEMORY=256MiB"},
		"with much memory":     {"MBX_RELAY_MEMORY=4GiB"},
	} {
		s := newSandbox(t, current).with(env...) // one directory, because some defaults are paths
		values := func(b build) map[string]string {
			values := map[string]string{}
			for _, row := range s.using(b).json("relay config show").([]any) {
				values[textAt(row, "key")] = textAt(row, "value")
			}
			return values
		}
		for _, change := range changedDefaults(t, 60, values) {
			changes = append(changes, name+": "+change)
		}
	}
	requireIntended(t, changes)
}
