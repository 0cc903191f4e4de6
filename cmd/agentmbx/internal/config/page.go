package config

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/agentmbx/agentmbx/railway"
	"github.com/agentmbx/agentmbx/relay"
)

// settingsHead is the page up to its tables.
const settingsHead = `# A relay's settings

<!-- ` + GeneratedMark + ` -->

A flag wins over the environment, that over the settings file, that over the default.
The file is ` + "`" + settingsFile + "`" + ` in the store's folder, or what ` + "`--config`" + ` names: YAML, in
which the dots of a key are levels:

` + "```yaml" + `
port: 7374
backup:
  keep: 14
limits:
  max_batch: 100
` + "```" + `

Unknown keys, unknown variables that begin with
%s,
and values out of bounds stop the start and are named. A variable that is empty counts
as not set. Relative paths start in the folder that the command runs in. What is marked
*secret* is never shown, not even when it is refused.

Commands read the same settings as the relay: what they find in their own environment
and in the file, not what only the relay's service is given. So what they must know, too,
` + "(`backup.*`, `drill.*`)" + ` belongs into the file.
`

// settingsGroups are the tables, each with the first parts of the keys in it. The
// group without any takes the rest.
var settingsGroups = []struct {
	title, text string
	keys        []string
}{
	{"The relay", "", nil},
	{"Who may enrol", "More in [accounts.md](accounts.md).", []string{"authority", "issuer", "jwks_url", "deny_url"}},
	{"Backups, drills, restore", "Schedules are in UTC.", []string{"backup", "drill", "restore_from"}},
	{"The desk over TCP", "Commands on the same machine need none of it.", []string{"admin"}},
	{"Metrics", "", []string{"metrics"}},
	{"Alerts", "What stands below the key is told in [alerts.md](alerts.md), with examples.", []string{alertsKey}},
	{"Limits", "What each is for stands in [protocol.md](protocol.md#7-limits); a host reads those that are *served* from the relay.", []string{"limits"}},
}

// Page is docs/settings.md.
func Page() []byte {
	var b strings.Builder
	last := len(checkedPrefixes) - 1
	fmt.Fprintf(&b, settingsHead, "`"+strings.Join(checkedPrefixes[:last], "`, `")+"` or `"+checkedPrefixes[last]+"`")
	platform := exampleDefaults()
	served := servedLimits()
	for _, g := range settingsGroups {
		var rows []string
		for _, st := range new(Settings).Table() {
			if settingsGroup(st.Key) == g.title {
				rows = append(rows, settingRow(st, platform[st.Key], served[st.Key]))
			}
		}
		if len(rows) == 0 {
			continue
		}
		fmt.Fprintf(&b, "\n## %s\n\n", g.title)
		if g.text != "" {
			b.WriteString(g.text + "\n\n")
		}
		b.WriteString("| setting | default | takes | for |\n|---|---|---|---|\n" + strings.Join(rows, ""))
	}
	b.WriteString("\n## Other variables\n\n| variable | read by | for |\n|---|---|---|\n")
	for _, v := range otherVariables {
		fmt.Fprintf(&b, "| `%s` | %s | %s |\n", v.name, v.of, tableText(v.doc))
	}
	return []byte(b.String())
}

// settingsGroup is the title of the table that a key stands in.
func settingsGroup(key string) string {
	first, _, _ := strings.Cut(key, ".")
	for _, g := range settingsGroups {
		for _, k := range g.keys {
			if k == first {
				return g.title
			}
		}
	}
	return settingsGroups[0].title
}

// madeLater is a default that is made of other settings: the doc text has it.
var madeLater = regexp.MustCompile(` \(default (.*)\)$`)

// settingRow is a setting as a line: all its names, the defaults, what it takes.
func settingRow(st setting, platform string, served bool) string {
	names := []string{"`" + st.Key + "`"}
	for _, v := range st.Env {
		names = append(names, "`"+v+"`")
	}
	if st.flag != "" {
		names = append(names, "`--"+st.flag+"`")
	}
	def, doc := "none", strings.ReplaceAll(st.doc, "`", "")
	switch m := madeLater.FindStringSubmatch(doc); {
	case m != nil:
		doc, def = strings.TrimSuffix(doc, m[0]), m[1]
	case st.def != "":
		def = "`" + underHome(st.def) + "`"
	case st.kind == yesno:
		def = "`0`"
	}
	if platform != "" {
		def += "; on Railway " + platform
	}
	doc = tableText(doc)
	if st.secret {
		doc += " (*secret*)"
	}
	if served {
		doc += " (*served*)"
	}
	return fmt.Sprintf("| %s | %s | %s | %s |\n", strings.Join(names, "<br>"), tableText(def), tableText(st.want), doc)
}

func tableText(s string) string { return strings.ReplaceAll(s, "|", `\|`) }

// underHome is a path in the reader's home folder, whoever that is.
func underHome(path string) string {
	if home, err := os.UserHomeDir(); err == nil {
		if rest, ok := strings.CutPrefix(path, home+string(filepath.Separator)); ok {
			return "~/" + filepath.ToSlash(rest)
		}
	}
	return path
}

// servedLimits are the keys of the limits that GET /v2/relay/info tells.
func servedLimits() map[string]bool {
	m := make(map[string]bool)
	for _, f := range relay.LimitFields(new(relay.Limits)) {
		m["limits."+f.Name] = f.Served
	}
	return m
}

// exampleDefaults are the settings that are others on Railway, in the words of the page.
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

// GeneratedMark is what every generated file of docs begins with.
const GeneratedMark = `Made by "make docs" from the program itself. Do not edit.`
