package health

import (
	"flag"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/admin/alert"
)

var update = flag.Bool("update", false, "rewrite the table of conditions in the runbook")

const runbook = "../../docs/troubleshoot/conditions.md"

var (
	runbookTable = regexp.MustCompile(`(?m)^\| Condition \|.*\n(\|.*\n)*`)
	// A command ends its clause, or is followed by one of these words.
	commands  = regexp.MustCompile(`agentmbx relay.*?(, | to |$)`)
	variables = regexp.MustCompile(`MBX_[A-Z_]+`)
)

// markdown turns a summary or a next step into a sentence for the runbook.
func markdown(text string) string {
	text = commands.ReplaceAllStringFunc(text, func(match string) string {
		end := commands.FindStringSubmatch(match)[1]
		return "`" + strings.TrimSuffix(match, end) + "`" + end
	})
	return strings.ToUpper(text[:1]) + variables.ReplaceAllString(text[1:], "`$0`") + "."
}

func TestRunbookIsFresh(t *testing.T) {
	table := "| Condition | Meaning | Next step | Alert |\n|---|---|---|---|\n"
	for _, k := range Kinds() {
		id := "`" + k.ID + "`"
		if k.Docs != "" {
			id = fmt.Sprintf("[%s](%s)", id, strings.NewReplacer("docs/troubleshoot/", "", "docs/", "../").Replace(k.Docs))
		}
		alert := "`" + k.Alert + "`"
		if k == AlertUnconfirmed || k == BackupsNeverPruned || k == BackupMixedAgeKeys {
			alert = "none"
		}
		table += fmt.Sprintf("| %s (%s) | %s | %s | %s |\n", id, k.Severity, markdown(k.Summary), markdown(k.Next), alert)
	}
	old, err := os.ReadFile(runbook)
	if err != nil {
		t.Fatal(err)
	}
	if *update {
		if err := os.WriteFile(runbook, runbookTable.ReplaceAllLiteral(old, []byte(table)), 0o644); err != nil {
			t.Fatal(err)
		}
	} else if string(runbookTable.Find(old)) != table {
		t.Error("the table of conditions in docs/troubleshoot/conditions.md is out of date: run make docs")
	}
}

func TestKindsAreComplete(t *testing.T) {
	for _, k := range Kinds() {
		if Lookup(k.ID) != k || !regexp.MustCompile(`^[a-z]+(-[a-z]+)*$`).MatchString(k.ID) {
			t.Errorf("%q: want a unique ID of lower-case words", k.ID)
		}
		if _, known := logLevels[k.Severity]; !known || k.Summary == "" || k.Next == "" {
			t.Errorf("%s: want a severity, a summary and a next step", k.ID)
		}
		if strings.Contains(k.Summary, "agentmbx") || strings.Contains(k.Summary, "/") {
			t.Errorf("%s: the summary is public, but has a command or a path", k.ID)
		}
		if !slices.ContainsFunc(alert.Kinds, func(d alert.Kind) bool { return d.Name == k.Alert }) {
			t.Errorf("%s: rules cannot name the alert kind %q", k.ID, k.Alert)
		}
	}
}
