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
	sample = regexp.MustCompile(`(?m)^((?:agentmbx|ibex)_\w+)(.*)`)
	label  = regexp.MustCompile(`(\w+)="`)
	// These gauges have a sample only while an event is being projected.
	transient  = regexp.MustCompile(`\w*oldest_(waiting|claim)_timestamp_seconds`)
	documented = regexp.MustCompile("(?m)^\\| `((?:agentmbx|ibex_relay|ibex_process)_\\w+)")
)

// TestMetrics compares the metric and label names that a relay with mail, a hosted relay,
// an evidence relay and a replica with a bucket serve.
func TestMetrics(t *testing.T) {
	t.Parallel()
	released := set{}
	requireKept(t, 100, func(b build) set {
		want := released
		if b != current {
			want = documentedMetrics(t, b)
		}
		f := newFixture(t, b)
		relay := f.startRelay()
		relay.call("GET /v2/relay/items", "") // counts as a refusal
		f.run("relay backup")
		servers := []server{relay, newSandbox(t, b).startHosted(f.startIssuer()), newSandbox(t, b).startEvidence()}
		if b != releases[v060] { // 0.6.0 has no replicas and no bucket
			replica := unpack(t, b, fixture070)
			replica.usePostgres()
			replica.useBucket()
			servers = append(servers, replica.startRelay())
			replica.run("relay backup")
		}
		found := scrapeUntil(t, want, servers...)
		maps.Copy(released, found)
		return found
	})
}

//test:api
func TestTransientMetrics(t *testing.T) {
	requireKeptInSource(t, 3, func(b build) set { return constants(t, b, "^"+transient.String()+"$") })
}

func documentedMetrics(t *testing.T, b build) set {
	relayPage, evidencePage := "docs/reference/metrics.md", "docs/integrations/evidence.md"
	if slices.Contains(releases[:v090], b) {
		relayPage, evidencePage = "docs/watching.md", "docs/evidence.md"
	}
	docs, names := readFile(t, b.source, relayPage)+readFile(t, b.source, evidencePage), set{}
	for _, m := range documented.FindAllStringSubmatch(docs, -1) {
		if !transient.MatchString(m[1]) {
			names[m[1]] = true
		}
	}
	if len(names) == 0 {
		t.Fatalf("found no metrics in %s or %s", relayPage, evidencePage)
	}
	return names
}

// scrapeUntil returns what the servers serve once that includes all of want. Some
// metrics appear only after a background job has run.
func scrapeUntil(t *testing.T, want set, servers ...server) set {
	found := set{}
	eventually(t, func() error {
		for _, s := range servers {
			_, body := s.call("GET /metrics", "")
			for _, m := range sample.FindAllStringSubmatch(body, -1) {
				if transient.MatchString(m[1]) {
					continue
				}
				name := strings.TrimSuffix(m[1], "_bucket")
				found[name] = true
				for _, l := range label.FindAllStringSubmatch(m[2], -1) {
					found[name+"{"+l[1]+"}"] = true
				}
			}
		}
		if missing := want.without(found); len(missing) > 0 {
			return fmt.Errorf("removed or changed: metrics %v", missing)
		}
		return nil
	})
	return found
}
