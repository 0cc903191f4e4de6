package compat

import (
	"fmt"
	"maps"
	"regexp"
	"testing"
)

// passingFields are present only while a job, an alert delivery or an evidence export is in progress, or
// until the public URL first responds. The test's proxy learns a relay's address only after its first probe has begun.
// lock_share is omitted while it rounds to zero, which depends on the machine's load. TestJSONFields checks that it exists.
var passingFields = regexp.MustCompile(`\.jobs\[\]\.(running|wanted)|\.delivery_waiting|\.evidence\.oldest_(waiting|claim)|\.public_url_unreached|\.lock_share`)

// steadyValues are the paths in a relay's status whose values depend only on its store and settings.
var steadyValues = []string{
	"ready", "enrolment", "backend", "replicas", "denials", "oldest_item",
	"totals.enrolments", "totals.items", "totals.bytes", "totals.held",
	"backup.verified", "backup.ours", "backup.receipt.items", "backup.receipt.encrypted",
	"deepest.0.target.name", "deepest.0.items", "deepest.0.bytes", "deepest.0.held_items", "deepest.0.percent",
}

// TestStatusAndOverview compares the exit codes, JSON fields and steady values that monitoring
// reads, from a running relay and from a stopped one.
func TestStatusAndOverview(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name  string
		start func(*testing.T, build) (*sandbox, server)
	}{
		{"mail, alerts and evidence", func(t *testing.T, b build) (*sandbox, server) {
			f := newFixture(t, b)
			f.env = append(f.env, "MBX_BACKUP_AGE_IDENTITY_FILE=age-identity.txt")
			return f.sandbox, f.startRelay()
		}},
		{"accounts", func(t *testing.T, b build) (*sandbox, server) {
			s := newSandbox(t, b)
			return s, s.startHosted(s.startIssuer())
		}},
		{"a replica with a bucket", func(t *testing.T, b build) (*sandbox, server) {
			f := unpack(t, b, fixture070)
			f.usePostgres()
			f.useBucket()
			relay := f.startRelay()
			f.awaitLeadership()
			return f.sandbox, relay
		}},
		{"a move", func(t *testing.T, b build) (*sandbox, server) {
			d := newDeployment(t, b)
			return d.sandbox, d.start()
		}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			requireKept(t, 300, func(b build) set {
				s, relay := tt.start(t, b)
				s.run("relay backup")
				s.run("relay drill")
				found := set{}
				s.recordStatus(found, "running")
				relay.stop()
				s.recordStatus(found, "stopped")
				maps.DeleteFunc(found, func(entry string, _ bool) bool { return passingFields.MatchString(entry) })
				return found
			})
		})
	}
}

func (s *sandbox) recordStatus(found set, state string) {
	for line, prefix := range map[string]string{"relay status": "relay.", "relay admin overview": ""} {
		code, output := s.try(line)
		name := state + ": " + line + ": "
		found[fmt.Sprint(name, "exit status ", code)] = true
		found.addFields(name+"JSON ", output)
		for _, path := range steadyValues {
			if value := at(output, prefix+path); value != nil {
				found[fmt.Sprint(name, path, " is ", value)] = true
			}
		}
	}
}

// TestRowsThatScriptsRead runs each build's commands against one relay.
func TestRowsThatScriptsRead(t *testing.T) {
	t.Parallel()
	s, row := newSandbox(t, current), regexp.MustCompile(`(?m)^(store|epoch) +(.*)`)
	s.startRelay()
	for _, line := range []string{"relay status", "relay admin overview", "relay status --details"} {
		requireKept(t, 1, func(b build) set {
			s.binary = b.binary
			var rows []string
			for _, m := range row.FindAllStringSubmatch(s.run(line), -1) {
				rows = append(rows, m[1:]...)
			}
			if len(rows) == 0 {
				return nil
			}
			return set{fmt.Sprintf("%s: %q", line, rows): true}
		})
	}
}

// awaitLeadership waits until the sandbox's replica leads.
func (s *sandbox) awaitLeadership() {
	s.t.Helper()
	eventually(s.t, func() error {
		if _, status := s.try("relay status"); at(status, "relay.leader.self") != true {
			return fmt.Errorf("the replica does not lead: %v", status)
		}
		return nil
	})
}
