package metrics_test

import (
	"encoding/json"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func doc(t *testing.T, name string) string {
	t.Helper()
	return string(testkit.Must(os.ReadFile(filepath.Join("..", "..", "docs", name))))
}

// families maps each metric in the scrape to its type.
func (s scraped) families() map[string]string {
	types := map[string]string{}
	for line := range strings.Lines(s.text) {
		if f := strings.Fields(line); len(f) == 4 && f[0] == "#" && f[1] == "TYPE" {
			types[f[2]] = f[3]
		}
	}
	return types
}

// has reports whether a scrape has the series that a query names.
func (s scraped) has(series string) bool {
	for name, kind := range s.families() {
		if series == name && kind != "histogram" {
			return true
		}
		if rest, ok := strings.CutPrefix(series, name); ok && kind == "histogram" && slices.Contains([]string{"_bucket", "_sum", "_count"}, rest) {
			return true
		}
	}
	return false
}

// full returns a scrape that contains every metric.
func full(t *testing.T) scraped {
	t.Helper()
	r := newRig(t)
	r.populate()
	testkit.NoError(t, r.Started(t.Context())) // only a serving relay reports its waiting mail
	r.scrape()
	return r.scrape()
}

func TestLagOfWaitingMailIsKnownOnlyWhileServing(t *testing.T) {
	r := newRig(t)
	r.scrape().is("agentmbx_offsite_mail_lag_seconds", "")
	testkit.NoError(t, r.Started(t.Context()))
	r.scrape().is("agentmbx_offsite_mail_lag_seconds", "0")
}

// notMetrics lists PromQL keywords and the series that Prometheus itself adds.
var notMetrics = map[string]bool{"by": true, "on": true, "or": true, "and": true, "le": true, "up": true}

var (
	selectors = regexp.MustCompile(`\{[^}]*\}`)
	windows   = regexp.MustCompile(`\[[^\]]*\]`)
	groups    = regexp.MustCompile(`\b(by|on)\s*\([^)]*\)`)
	matcher   = regexp.MustCompile(`^\s*([a-z_]+)\s*(=~|!=|!~|=)\s*"[^"]*"\s*$`)
	word      = regexp.MustCompile(`[A-Za-z_:$][A-Za-z0-9_:]*`)
	call      = regexp.MustCompile(`\b(rate|increase|sum|changes|time|histogram_quantile|count)\s*\(|\b(sum|count)\b`)
	known     = regexp.MustCompile(`^[-+*/<>=(), .0-9]*$`)
)

// named returns the metrics that a query uses. It parses only the PromQL that this
// project's queries need, and fails the test on anything else.
func named(t *testing.T, query string) (names []string) {
	t.Helper()
	for _, sel := range selectors.FindAllString(query, -1) {
		for m := range strings.SplitSeq(strings.Trim(sel, "{}"), ",") {
			if !matcher.MatchString(m) {
				t.Errorf("%s: cannot read the matcher %q", query, m)
			}
		}
	}
	q := windows.ReplaceAllString(selectors.ReplaceAllString(query, " "), " ")
	q = call.ReplaceAllString(groups.ReplaceAllString(q, " "), "(")
	rest := word.ReplaceAllStringFunc(q, func(w string) string {
		if !notMetrics[w] {
			names = append(names, w)
		}
		return " "
	})
	if !known.MatchString(strings.Join(strings.Fields(rest), " ")) {
		t.Errorf("%s: cannot read %q", query, rest)
	}
	return names
}

// Every alerting rule uses only metrics that a relay exports, and has a test.
func TestAlertsAreAboutMetricsThatExist(t *testing.T) {
	s := full(t)
	var rules struct {
		Groups []struct {
			Name  string
			Rules []struct {
				Alert, Expr string
				Labels      map[string]string
				Annotations map[string]string
			}
		}
	}
	if err := yaml.Unmarshal([]byte(doc(t, "alerts.yaml")), &rules); err != nil {
		t.Fatal(err)
	}
	tests, n := doc(t, "alerts_test.yaml"), 0
	for _, g := range rules.Groups {
		if g.Name == "agentmbx-evidence" {
			continue // these are for another process; see relay/evidence/watch
		}
		for _, r := range g.Rules {
			n++
			names := named(t, r.Expr)
			if len(names) == 0 && !strings.HasPrefix(r.Expr, "up{") {
				t.Errorf("%s is about no metric", r.Alert)
			}
			for _, name := range names {
				if !s.has(name) {
					t.Errorf("%s is about %s, which no relay exports", r.Alert, name)
				}
			}
			if !strings.Contains(tests, `alertname="`+r.Alert+`"`) {
				t.Errorf("%s has no test in alerts_test.yaml", r.Alert)
			}
			if r.Annotations["summary"] == "" || r.Annotations["do"] == "" || r.Labels["severity"] != "critical" && r.Labels["severity"] != "warning" {
				t.Errorf("%s: want a severity, a summary and what to do", r.Alert)
			}
		}
	}
	if n < 15 {
		t.Errorf("got %d rules; want all", n)
	}
}

func TestDashboardIsAboutMetricsThatExist(t *testing.T) {
	s := full(t)
	var d struct {
		SchemaVersion int
		Panels        []struct {
			ID          int
			Type, Title string
			Datasource  struct{ UID string }
			GridPos     struct{ X, Y, W, H int }
			Targets     []struct{ Expr string }
		}
		Templating struct {
			List []struct{ Name, Type string }
		}
	}
	if err := json.Unmarshal([]byte(doc(t, "grafana.json")), &d); err != nil {
		t.Fatal(err)
	}
	if d.SchemaVersion < 41 || len(d.Templating.List) == 0 || d.Templating.List[0].Type != "datasource" {
		t.Errorf("got schema %d, variables %v; want a newer one, and the datasource to choose", d.SchemaVersion, d.Templating.List)
	}
	var rows []string
	ids, shown := map[int]bool{}, map[string]bool{}
	for _, p := range d.Panels {
		if ids[p.ID] || p.GridPos.W == 0 || p.GridPos.X+p.GridPos.W > 24 {
			t.Errorf("%s: its ID or position is wrong", p.Title)
		}
		ids[p.ID] = true
		if p.Type == "row" {
			rows = append(rows, p.Title)
			continue
		}
		if p.Datasource.UID != "${datasource}" || len(p.Targets) == 0 {
			t.Errorf("%s: got datasource %q and %d queries", p.Title, p.Datasource.UID, len(p.Targets))
		}
		for _, q := range p.Targets {
			for _, name := range named(t, q.Expr) {
				shown[name] = true
				if !s.has(name) {
					t.Errorf("%s shows %s, which no relay exports", p.Title, name)
				}
			}
		}
	}
	if want := []string{"Overview", "Mail", "Store", "Jobs & backups", "Requests", "Accounts"}; !slices.Equal(rows, want) {
		t.Errorf("got rows %q; want %q", rows, want)
	}
	if len(shown) < 40 {
		t.Errorf("got %d metrics on the dashboard; want most of them", len(shown))
	}
}

// named must find a metric in every position of a query.
func TestNamed(t *testing.T) {
	got := named(t, `(time() - a_seconds{x="y"} > 3) and on (instance) sum by (le) (rate(b_total[5m])) / c or d{z=~"a|b"} == 1`)
	if want := []string{"a_seconds", "b_total", "c", "d"}; !slices.Equal(got, want) {
		t.Errorf("got %q; want %q", got, want)
	}
}

var described = regexp.MustCompile("(?m)^\\| `(agentmbx_[a-z_]+)` \\| (gauge|counter|histogram) \\|([^|]*)\\|")

// docs/reference/metrics.md lists exactly the exported metrics, with their types and labels.
func TestMetricsAreDescribed(t *testing.T) {
	s := full(t)
	types := s.families()
	inDocs := map[string]bool{}
	for _, m := range described.FindAllStringSubmatch(doc(t, "reference/metrics.md"), -1) {
		name, kind := m[1], m[2]
		if inDocs[name] {
			t.Errorf("%s is described twice", name)
		}
		inDocs[name] = true
		if types[name] != kind {
			t.Errorf("%s is described as a %s; it is %q", name, kind, types[name])
		}
		for _, label := range s.labels(name) {
			if !strings.Contains(m[3], "`"+label+"`") {
				t.Errorf("%s: its label %s is not described", name, label)
			}
		}
	}
	for name := range types {
		ours := strings.HasPrefix(name, "agentmbx_")
		if ours && !inDocs[name] {
			t.Errorf("%s is not described in docs/reference/metrics.md", name)
		}
		if !ours && !strings.HasPrefix(name, "go_") && !strings.HasPrefix(name, "process_") {
			t.Errorf("%s has an unknown prefix", name)
		}
	}
}

// labels returns the labels of a metric, except a histogram's "le".
func (s scraped) labels(name string) (labels []string) {
	for line := range strings.Lines(s.text) {
		rest, ok := strings.CutPrefix(line, name)
		if !ok {
			continue
		}
		i, j := strings.IndexByte(rest, '{'), strings.LastIndexByte(rest, '}')
		if i < 0 || i > 0 && !slices.Contains([]string{"_bucket", "_sum", "_count"}, rest[:i]) {
			continue
		}
		for _, m := range regexp.MustCompile(`([a-z_]+)="`).FindAllStringSubmatch(rest[i:j], -1) {
			if m[1] != "le" && !slices.Contains(labels, m[1]) {
				labels = append(labels, m[1])
			}
		}
	}
	return labels
}
