package compat

import (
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
	requireKeptInSource(t, 50, func(b build) set { return constants(t, b, `^(MBX|IBEX|RAILWAY)(_[A-Z0-9]+)+$`) })
}

// A changedDefault is a default that a release has already changed. Changing it back would
// break that release's users, so the working tree is compared with only that release and
// later ones. The changelog must announce each entry.
type changedDefault struct {
	setting string
	in      int // index of the release that changed it
}

var changedDefaults = []changedDefault{
	// Doubled to 1 MiB. Everything that 0.6.0 accepted is still accepted.
	{"limits.max_item_bytes", v070},
	// Its spelling changed from 0 to false.
	{"init", v070},
	// These follow the relay's memory, because the fixed values could exceed a container's limit.
	{"limits.body_bytes_in_flight", v080},
	{"limits.polls", v080},
	{"limits.rate_keys", v080},
	// With an age identity, backups are encrypted to it. The same identity restores them.
	{"backup.age_recipient", v080},
}

// requireDefaults compares the defaults that list returns, by setting, with those of the
// releases from first on. Each must have at least minimum.
func requireDefaults(t *testing.T, first, minimum int, list func(build) map[string]string) {
	t.Helper()
	got := list(current)
	for i := first; i < len(releases); i++ {
		if slices.Contains(leftOut, releases[i]) {
			continue
		}
		want := list(releases[i])
		if len(want) < minimum {
			t.Fatalf("release %s has %d defaults; want at least %d", releases[i].name, len(want), minimum)
		}
		for _, setting := range slices.Sorted(maps.Keys(want)) {
			superseded := slices.ContainsFunc(changedDefaults, func(c changedDefault) bool { return c.setting == setting && c.in > i })
			if value, kept := got[setting]; !superseded && !kept {
				t.Errorf("%s has no fixed default; %s has %q", setting, releases[i].name, want[setting])
			} else if !superseded && value != want[setting] {
				t.Errorf("the default of %s is %q; %s has %q", setting, value, releases[i].name, want[setting])
			}
		}
	}
}

// TestDocumentedDefaults compares the literal values in the table of settings. It covers the
// evidence commands and 0.6.0, which have no config show.
func TestDocumentedDefaults(t *testing.T) {
	t.Parallel()
	requireDefaults(t, v060, 45, func(b build) map[string]string {
		defaults := map[string]string{}
		for _, row := range settingsTable(t, b) {
			setting, values := strings.Trim(codeSpan.FindString(row[1]), "`"), codeSpan.FindAllString(row[2], -1)
			if len(values) > 0 || row[2] == "none" {
				defaults[setting] = strings.Join(values, " ")
			}
		}
		return defaults
	})
}

// TestEffectiveDefaults compares the values that a relay would use, including derived ones.
func TestEffectiveDefaults(t *testing.T) {
	t.Parallel()
	identity := strings.TrimSpace(newSandbox(t, current).run("relay keygen --age"))
	for _, tt := range []struct {
		name  string
		first int
		env   []string
	}{
		{"no variables", v070, []string{"MBX_RELAY_DIR="}},
		{"on Railway", v070, []string{"MBX_RELAY_DIR=", "RAILWAY_ENVIRONMENT_NAME=test", "RAILWAY_SERVICE_NAME=test", "RAILWAY_DEPLOYMENT_ID=test",
			"RAILWAY_VOLUME_MOUNT_PATH=/no/such/volume", "RAILWAY_PUBLIC_DOMAIN=relay.invalid"}},
		{"with an age identity", v070, []string{"MBX_BACKUP_AGE_IDENTITY=" + identity}},
		{"with little memory", v080, []string{"MBX_RELAY_MEMORY=256MiB"}},
		{"with much memory", v080, []string{"MBX_RELAY_MEMORY=4GiB"}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			s := newSandbox(t, current).with(tt.env...) // one directory, because some defaults are paths
			requireDefaults(t, tt.first, 60, func(b build) map[string]string {
				s.binary = b.binary
				values := map[string]string{}
				for _, row := range s.json("relay config show").([]any) {
					values[textAt(row, "key")] = textAt(row, "value")
				}
				return values
			})
		})
	}
}
