package compat

import (
	"regexp"
	"slices"
	"strings"
	"testing"
)

// An intendedBreak is a change that can stop a program that follows the release's manual.
type intendedBreak struct {
	what   string
	phrase string // its upgrade step in the changelog contains this
	// seenBy has a pattern for the differences that each test reports because of it. It is empty if
	// no comparison covers the break.
	seenBy map[string]string
}

// intendedBreaks lists every break since the release. Empty it after the next one.
var intendedBreaks = []intendedBreak{
	{what: "tokens revoke also revokes the token's descendants", phrase: "--keep-descendants"},
	{what: "a token for 14 days or less cannot create one that outlives it", phrase: "14 days"},
	{what: "hosts revoke --stolen also revokes the open invites that the host used", phrase: "hosts revoke --stolen"},
	{what: "a misspelt variable for the authority, a key or the bucket fails", phrase: "misspel"},
	{what: "on Railway and under the unit, a new store requires an explicit authority", phrase: "MBX_RELAY_AUTHORITY"},
	{what: "the mail port serves /metrics only with a token or if they are open", phrase: "MBX_METRICS=open", seenBy: map[string]string{
		"TestDocumentedDefaults": `^the default of metrics\.serve `,
		"TestEffectiveDefaults":  `: the default of metrics\.serve `,
	}},
	{what: "after a rekey, a relay that no host has returned to is unhealthy", phrase: "key-refused"},
	{what: "a rekey is refused if the revocations in the bucket cannot be read", phrase: "rekey --force"},
	{what: "relay init no longer asks about metrics", phrase: "question"},
	{what: "a relay from relay init or the unit does not start without its store", phrase: "MBX_RELAY_INIT"},
	{what: "relay init turns on compressed backups, which the release cannot read", phrase: "backup.compress"},
	{what: "backups fail if the age identity is unusable", phrase: "age identity"},
	{what: "an empty MBX_RELAY_DATABASE_URL creates no SQLite store", phrase: "empty `MBX_RELAY_DATABASE_URL`"},
	{what: "YAML tags and anchors in text, and invalid bytes in agentmbx.env, are read as typed or refused", phrase: "read as typed"},
	{what: "a bare m is refused in an age that decides what is deleted", phrase: "3mo"},
	{what: "relay import always starts a new epoch", phrase: "relay import", seenBy: map[string]string{
		"TestJSONFields": `/tsimport/importer\.go:.* epoch$`, // a map of the rows that the import copies
	}},
	{what: "a forced restore does not replace a TypeScript relay's store", phrase: "restore --force"},
	{what: "commands do not fall back from MBX_ADMIN_URL to a local store", phrase: "MBX_ADMIN_URL", seenBy: map[string]string{
		"TestOperatorScripts": `^a store and a URL (without a token: .*|with a full token: relay verify copy\.db|` +
			`with a read-only token: relay (backup|backups prune|drill|rotate-epoch|(drill|verify) copy\.db))$`,
	}},
	{what: "the commands that always used the store exit with 2 if both a URL and a store are set", phrase: "config show", seenBy: map[string]string{
		"TestOperatorScripts": `^a store and a URL .*: relay (restore copy\.db|backup new\.db|config (show|check))$`,
	}},
	{what: "a variable does not replace the store that a flag names", phrase: "that a flag names"},
	{what: "with a remote relay, verify and --identity prefer files on this machine", phrase: "mean files on this machine"},
	{what: "a remote drill or restore refuses a name that is a different file here", phrase: "a different file on this machine"},
	{what: "a lost store is not recovered with a key that has been replaced", phrase: "shows to be replaced"},
	{what: "a staging copy forgets its open alerts once", phrase: "staging copy"},
	{what: "the Railway file declares its volume also on PostgreSQL", phrase: "keptVolumes"},
	{what: "relay restore of a stopped relay asks on a terminal", phrase: "relay restore"},
	{what: "a host pauses a peer that was revoked as stolen", phrase: "peers resume"},
	{what: "work exits with 3 in a folder that contains the host's keys", phrase: "--allow-keys-in-folder"},
	{what: "the worker unit has a working folder", phrase: "~/agents/MAILBOX"},
	{what: "cancel stops tasks, and cancel --stop exits with 5 if an agent goes on", phrase: "`cancel --stop` exits with 5"},
	{what: "prune keeps unfinished mail", phrase: "--include-unfinished"},
	{what: "daemon --once fails if the relay is unusable", phrase: "daemon --once"},
	{what: "leave fails if the enrolment has not ended", phrase: "held-mail"},
	{what: "send refuses a host's bare name", phrase: "name@host"},
	{what: "send refuses a role or * without the member list", phrase: "member list"},
	{what: "tags, waits and lines of MCP input have limits", phrase: "1,000 tags"},
	{what: "a daemon that does not use the LAN responds with 404", phrase: "/v1/status"},
	{what: "send --join waits for the relay", phrase: "send --join"},
	{what: "a relay's pin applies to every spelling of its URL", phrase: "every spelling"},
	{what: "replicas before 0.12.0 cannot serve beside this version", phrase: "must go through 0.12.0"},
	{what: "the CLI does not work around a relay before 0.12.0", phrase: "together with the CLI"},
	{what: "a read-only copy that last ran 0.8.0 loses its monitors", phrase: "last ran 0.8.0"},
	{what: "the image does not filter GODEBUG", phrase: "GODEBUG"},
	{what: "the CLI needs the Content-Encoding of a response", phrase: "Content-Encoding"},
	{what: "the CLI refuses a download that is labelled as HTML", phrase: "Content-Type"},
	{what: "a missing AWS_CA_BUNDLE is an invalid setting", phrase: "AWS_CA_BUNDLE"},
}

// requireIntended reports the differences from the release that no intended break explains. It also
// reports a break whose differences this test no longer finds.
func requireIntended(t *testing.T, found []string) {
	t.Helper()
	unexplained := slices.Clone(found)
	for _, b := range intendedBreaks {
		pattern, listed := b.seenBy[t.Name()]
		if !listed {
			continue
		}
		explains := regexp.MustCompile(pattern).MatchString
		if !slices.ContainsFunc(found, explains) {
			t.Errorf("intendedBreaks has a difference that did not occur: %s: %s", b.what, pattern)
		}
		unexplained = slices.DeleteFunc(unexplained, explains)
	}
	for _, difference := range unexplained {
		t.Errorf("removed or changed: %s", difference)
	}
}

//test:api
func TestEveryBreakHasAnUpgradeStep(t *testing.T) {
	version := regexp.MustCompile(`const Development = "(.+)"`).FindStringSubmatch(readFile(t, current.source, "cmd/agentmbx/internal/cmdutil/version.go"))
	if version == nil {
		t.Fatal("found no version in the source")
	}
	entry := section(readFile(t, current.source, "docs/CHANGELOG.md"), "## ["+version[1]+"]")
	steps := strings.Join(strings.Fields(section(entry, "### Upgrade steps")), " ")
	for _, b := range intendedBreaks {
		if b.phrase == "" || !strings.Contains(steps, b.phrase) {
			t.Errorf("%s: the changelog's upgrade steps for %s do not contain %q", b.what, version[1], b.phrase)
		}
	}
}

// section returns the part of a page from a heading to the next one of the same level, or "".
func section(page, heading string) string {
	level, _, _ := strings.Cut(heading, " ")
	_, text, _ := strings.Cut(page, "\n"+heading)
	text, _, _ = strings.Cut(text, "\n"+level+" ")
	return text
}
