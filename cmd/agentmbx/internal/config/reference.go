package config

import (
	"bytes"
	"fmt"
	"slices"
	"strings"

	"github.com/agentmbx/agentmbx/railway"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/lazyregexp"
)

// settingsHead is the text that precedes the tables of the settings page.
const settingsHead = `# Settings

<!-- ` + GeneratedMark + ` -->

Each row gives a setting's key in the file, its variables and its flag.
[Configuration](../operate/configuration.md) explains precedence, *secret* and *reloadable*.

An unknown variable is an error if it starts with one of:
%s.
`

// settingsGroups are the page's tables, with the first parts of their keys. The first
// group has the remaining settings.
var settingsGroups = []struct {
	title, text string
	keys        []string
}{
	{"The relay", "", nil},
	{"PostgreSQL", "See [postgresql.md](../deploy/postgresql.md).", []string{EnvDatabaseURL, "MBX_RELAY_DATABASE_DIRECT_URL"}},
	{"Who may enrol", "See [access.md](../operate/access.md).", []string{"authority", "issuer", "jwks_url", "extra_audiences", "deny_url"}},
	{"Backups, drills, restore", "See [backups.md](../operate/backups.md).", []string{"backup", "MBX_BACKUP_AGE_IDENTITY", "drill", "restore_from", "MBX_RELAY_RESTORE_FORCE", "restore_if_empty"}},
	{"Bucket", "Used only with an `s3://` URL. See [offsite.md](../operate/offsite.md).", []string{"s3"}},
	{"Admin API over TCP", "Commands on the relay's machine do not need it.", []string{"admin"}},
	{"Metrics", "", []string{"metrics"}},
	{"Alerts", "See [alerts.md](../operate/alerts.md) for examples.", []string{"alerts"}},
	{"The relay's evidence", "See [evidence.md](../integrations/evidence.md).", []string{"evidence", "evidence_sink", "evidence_keep", "evidence_clickhouse_dsn"}},
	{"Limits", "See [protocol.md](protocol.md#7-limits). Hosts read the *served* limits from the relay.", []string{"limits"}},
}

// Page returns docs/reference/settings.md.
func Page() []byte {
	var b bytes.Buffer
	fmt.Fprintf(&b, settingsHead, "`"+strings.Join(checkedPrefixes, "`, `")+"`")
	platform, served := exampleDefaults(), servedLimits()
	section := func(title, text string, table []Setting, include func(key string) bool) {
		fmt.Fprintf(&b, "\n## %s\n\n| setting | default | values | meaning |\n|---|---|---|---|\n", strings.TrimSpace(title+"\n\n"+text))
		for _, st := range table {
			if include(st.name()) {
				b.WriteString(settingRow(st, platform[st.Key], served[st.Key]))
			}
		}
	}
	for _, g := range settingsGroups {
		section(g.title, g.text, declaredSettings(), func(key string) bool { return settingsGroup(key) == g.title })
	}
	section("Evidence commands", "`agentmbx evidence` reads these and `MBX_LOG_FORMAT`. An unknown `IBEX_RELAY_` variable is an error.",
		new(EvidenceSettings).Table(), func(key string) bool { return key != "log_format" })
	b.WriteString("\n## Other variables\n\n| variable | read by | meaning |\n|---|---|---|\n")
	for _, v := range otherVariables {
		fmt.Fprintf(&b, "| `%s` | %s | %s |\n", v.name, v.component, tableText(v.doc))
	}
	return b.Bytes()
}

// settingsGroup is the title of the table that lists a key.
func settingsGroup(key string) string {
	first, _, _ := strings.Cut(key, ".")
	for _, g := range settingsGroups {
		if slices.Contains(g.keys, first) {
			return g.title
		}
	}
	return settingsGroups[0].title
}

// derivedDefault matches a default that a setting's doc describes because it depends on
// other settings.
var derivedDefault = lazyregexp.New(` \(default (.*)\)$`)

// settingRow formats a table row with a setting's names, defaults, syntax and description.
func settingRow(st Setting, platform string, served bool) string {
	var names []string
	for _, v := range slices.Compact(append([]string{st.name()}, st.variableNames()...)) {
		names = append(names, "`"+v+"`")
	}
	if st.flag != "" {
		names = append(names, "`--"+st.flag+"`")
	}
	def, doc := "none", strings.ReplaceAll(st.doc, "`", "")
	switch m := derivedDefault().FindStringSubmatch(doc); {
	case m != nil:
		doc, def = strings.TrimSuffix(doc, m[0]), m[1]
	case st.def != "":
		def = "`" + st.def + "`"
	}
	if platform != "" {
		def += "; on Railway " + platform
	}
	doc = tableText(doc)
	if st.rotates {
		doc += "; its `_FILE` can be [rotated](../operate/configuration.md#rotate-credentials)"
	}
	if st.secret {
		doc += " (*secret*)"
	}
	if st.reloadable {
		doc += " (*reloadable*)"
	}
	if served {
		doc += " (*served*)"
	}
	return fmt.Sprintf("| %s | %s | %s | %s |\n", strings.Join(names, "<br>"), tableText(def), tableText(st.value.syntax().expected), doc)
}

func tableText(s string) string { return strings.ReplaceAll(s, "|", `\|`) }

// servedLimits reports, by setting key, whether GET /v2/relay/info includes a limit.
func servedLimits() map[string]bool {
	m := make(map[string]bool)
	for _, f := range relay.LimitFields(new(relay.Limits)) {
		m["limits."+f.Name] = f.Served
	}
	return m
}

// exampleDefaults returns Railway's defaults by setting key, worded for the settings page.
func exampleDefaults() map[string]string {
	p, _ := railway.Detect(func(name string) string {
		return map[string]string{
			railway.EnvService: "relay", railway.EnvVolume: "/data", railway.EnvDomain: "relay.example",
		}[name]
	})
	m := make(map[string]string)
	for _, d := range p.Defaults() {
		value := "`" + d.Value + "`"
		switch d.From {
		case railway.EnvVolume:
			value = "the volume, `" + d.From + "`"
		case railway.EnvDomain:
			value = "`https://` and `" + d.From + "`"
		}
		m[d.Key] = value
	}
	return m
}

// GeneratedMark appears at the top of every generated file in docs.
const GeneratedMark = `Made by "make docs" from the program itself. Do not edit.`
