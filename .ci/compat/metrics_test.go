package compat

import (
	"fmt"
	"maps"
	"regexp"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/backup/offsite/s3test"
)

var (
	sample = regexp.MustCompile(`(?m)^((?:agentmbx|ibex)_\w+)(.*)`)
	label  = regexp.MustCompile(`(\w+)="`)
	// These gauges have a sample only while an event is being projected.
	transient  = regexp.MustCompile(`\w*oldest_(waiting|claim)_timestamp_seconds`)
	documented = regexp.MustCompile("(?m)^\\| `((?:agentmbx|ibex_relay|ibex_process)_\\w+)")
)

// openMetrics lets a test read the metrics on the mail port.
const openMetrics = "MBX_METRICS=open"

// TestMetrics compares the metric and label names that a relay with mail, a hosted relay,
// an evidence relay, and a replica and a relay with a bucket serve.
func TestMetrics(t *testing.T) {
	t.Parallel()
	released := set{}
	requireKept(t, 100, func(b build) set {
		want := released
		if b != current {
			want = documentedMetrics(t, b)
		}
		f, hosted, replica := newFixture(t, b), newSandbox(t, b), unpack(t, b, fixture070)
		for _, s := range []*sandbox{f.sandbox, hosted, replica.sandbox} {
			s.env = append(s.env, openMetrics)
		}
		relay := f.startRelay()
		relay.call("GET /v2/relay/items", "") // counts as a refusal
		f.run("relay backup")
		replica.usePostgres()
		replica.useBucket()
		withBucket := newSandbox(t, b).with(s3test.Start(t).Env()...).with(openMetrics, "MBX_BACKUP_URL="+bucketURL, "MBX_BACKUP_ALLOW_UNENCRYPTED=true")
		servers := []server{relay, hosted.startHosted(f.startIssuer()), newSandbox(t, b).startEvidence(), replica.startRelay(), withBucket.startRelay()}
		replica.run("relay backup")
		found := scrapeUntil(t, want, servers...)
		maps.Copy(released, found)
		return found
	})
}

//test:api
func TestTransientMetrics(t *testing.T) {
	requireKept(t, 3, func(b build) set { return constants(t, b, "^"+transient.String()+"$") })
}

func documentedMetrics(t *testing.T, b build) set {
	const relayPage, evidencePage = "docs/reference/metrics.md", "docs/integrations/evidence.md"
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
