package health

import (
	"flag"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/admin/alert"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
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

// inSourceOrder returns the kinds in the order of kinds.go. Kinds has another, because Go
// initialises a kind after those that it causes.
func inSourceOrder() []*Kind {
	source := string(testkit.Must(os.ReadFile("kinds.go")))
	offset := func(k *Kind) int { return strings.Index(source, "ID: "+strconv.Quote(k.ID)) }
	return slices.SortedFunc(slices.Values(Kinds()), func(a, b *Kind) int { return offset(a) - offset(b) })
}

func TestRunbookIsFresh(t *testing.T) {
	table := "| Condition | Meaning | Next step | Alert |\n|---|---|---|---|\n"
	for _, k := range inSourceOrder() {
		id := "`" + k.ID + "`"
		if k.Docs != "" {
			id = fmt.Sprintf("[%s](%s)", id, strings.NewReplacer("docs/troubleshoot/", "", "docs/", "../").Replace(k.Docs))
		}
		alert := "`" + k.Alert + "`"
		if k.NeverAlerts {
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
		if k.Hint != "" && k.Screen == NoScreen {
			t.Errorf("%s: it has a hint, but no screen", k.ID)
		}
		if (k.Area == NoArea) != (k.Label == "") {
			t.Errorf("%s: want both an area and a label, or neither", k.ID)
		}
		if k.InStatus && k.Severity != Notice {
			t.Errorf("%s: the status would show it twice, as a problem and as a notice", k.ID)
		}
	}
}

func TestAcknowledgementsAreExplained(t *testing.T) {
	named := words.FindAllString(AcknowledgeHelp, -1)
	for _, k := range Kinds() {
		want := k.Acknowledge != ""
		if want && !slices.Contains(named, k.ID) {
			t.Errorf("%s can be acknowledged: add it to AcknowledgeHelp", k.ID)
		}
		if got := strings.Contains(k.Next, "conditions acknowledge "+k.ID); got != want {
			t.Errorf("%s: its next step offers an acknowledgement: got %t; want %t", k.ID, got, want)
		}
	}
}

func TestEveryFindingHasOneCondition(t *testing.T) {
	source := testkit.Must(os.ReadFile("../../relay/status.go"))
	names := regexp.MustCompile(`(?m)^\tFinding\w+`).FindAll(source, -1)
	withFinding := slices.DeleteFunc(Kinds(), func(k *Kind) bool { return k.Finding == 0 })
	testkit.Equal(t, "conditions with a finding", len(withFinding), len(names))
	for i, name := range names {
		if FromFinding(relay.Finding{Kind: relay.FindingKind(i + 1)}).Kind == Unexpected {
			t.Errorf("no condition has relay.%s", name[1:])
		}
	}
}
