package compat

import (
	"fmt"
	"maps"
	"regexp"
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
	requireKept(t, 3, func(b build) set { return constants(t, b, "^"+transient.String()+"$") })
	t.Parallel() // only now, because constants uses load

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

func documentedMetrics(t *testing.T, b build) set {
	docs, names := readFile(t, b.source, "docs/watching.md")+readFile(t, b.source, "docs/evidence.md"), set{}
	for _, m := range documented.FindAllStringSubmatch(docs, -1) {
		if !transient.MatchString(m[1]) {
			names[m[1]] = true
		}
	}
	if len(names) == 0 {
		t.Fatal("found no documented metrics: from 0.9.0 on, they are in docs/reference/metrics.md and docs/integrations/evidence.md")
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
