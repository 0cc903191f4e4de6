package e2e

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// loneRestriction is the only change that a relay's replacement makes.
type loneRestriction struct {
	name      string
	authority string
	before    func(s *scenario, k *hostKey) // runs on the first machine; may be nil
	apply     func(s *scenario, k *hostKey) // k is the key of a host that has sent mail
}

var loneRestrictions = []loneRestriction{
	{name: "used invite", authority: approvalAuthority, apply: func(s *scenario, _ *hostKey) { s.presentInvite(s.invites[0], true) }},
	{name: "revoked invite", authority: approvalAuthority, apply: func(s *scenario, _ *hostKey) { s.revokeInvite(s.invites[0]) }},
	{name: "account block", authority: accountAuthority, apply: func(s *scenario, _ *hostKey) { s.blockAccount() }},
	{name: "revocation", authority: approvalAuthority, apply: func(s *scenario, k *hostKey) { s.revokeKey(k, false) }},
	{name: "purge", authority: accountAuthority, apply: func(s *scenario, _ *hostKey) { s.purge() }},
	{name: "host block", authority: approvalAuthority, apply: func(s *scenario, _ *hostKey) { s.block() }},
	{name: "rotation", authority: approvalAuthority, apply: func(s *scenario, k *hostKey) { testkit.Succeeds(s.t, "rotate", s.rotateFrom(k)) }},
	{name: "forgotten host", authority: approvalAuthority, apply: func(s *scenario, _ *hostKey) { s.forget() }},
	{name: "hold", authority: approvalAuthority, apply: func(s *scenario, _ *hostKey) { s.hold() }},
	{name: "discard", authority: approvalAuthority, apply: func(s *scenario, _ *hostKey) {
		s.hold()
		s.discard()
	}},
	{name: "client denial", authority: accountAuthority, apply: func(s *scenario, k *hostKey) {
		s.act(true, "deny", "add", "--client-id", k.Name)
		s.model.add(fact{kind: factBlocked, key: k})
	}},
	{name: "revoked token", authority: approvalAuthority, apply: func(s *scenario, _ *hostKey) {
		s.act(true, "tokens", "revoke", s.tokens[0].name)
		s.model.add(fact{kind: factTokenRevoked, text: s.tokens[0].secret})
	}},
	{name: "stolen token", authority: approvalAuthority, before: createTokenFamily,
		apply: func(s *scenario, _ *hostKey) {
			s.revokeFamily(modelRevocation{target: s.tokens[1], scope: relay.AsStolen})
		},
	},
	{name: "block after an unblock", authority: approvalAuthority,
		before: func(s *scenario, _ *hostKey) {
			s.block()
			s.takeBackup() // uploads a full record, so that the unblock is in a later one
			s.unblock()
		},
		apply: func(s *scenario, _ *hostKey) { s.block() },
	},
	{name: "rejection", authority: approvalAuthority,
		before: func(s *scenario, _ *hostKey) {
			s.addHost()
			s.hosts[2].away = true
		},
		apply: func(s *scenario, _ *hostKey) {
			k := s.hosts[2].current()
			s.act(true, "enrolments", "reject", k.Pub().String())
			s.model.add(fact{kind: factForgotten, key: k}) // both end an approval
		},
	},
	{name: "private authority", authority: openAuthority, apply: func(s *scenario, _ *hostKey) {
		s.stop()
		s.authority = s.private
		s.launchAndSettle()
	}},
	{name: "replacement", authority: accountAuthority, apply: func(s *scenario, _ *hostKey) { s.replaceLostHost() }},
	{name: "departure", authority: accountAuthority, apply: func(s *scenario, k *hostKey) { s.takeName(k.host, s.leaveAs(k)) }},
	{name: "descendants of a renewed token", authority: approvalAuthority,
		before: func(s *scenario, k *hostKey) {
			createTokenFamily(s, k)
			s.act(true, "tokens", "revoke", s.tokens[1].name, "--keep-descendants")
			s.model.add(fact{kind: factTokenRevoked, text: s.tokens[1].secret})
		},
		apply: func(s *scenario, _ *hostKey) { s.revokeFamily(modelRevocation{target: s.tokens[1]}) },
	},
	{name: "invite of a stolen host", authority: approvalAuthority,
		before: func(s *scenario, _ *hostKey) {
			s.presentInvite(s.createInvite(2), true)
			s.revokeKey(s.hosts[2].current(), false)
		},
		apply: func(s *scenario, _ *hostKey) {
			k := s.hosts[2].current()
			got, _ := s.act(true, "hosts", "revoke", k.Pub().String(), "--stolen")
			s.checkNamedInvites(k, got)
		},
	},
	{name: "revoked invite for jobs", authority: approvalAuthority, before: startOneJob,
		apply: func(s *scenario, _ *hostKey) { s.revokeInvite(s.jobInvites[0]) },
	},
	{name: "stolen job", authority: approvalAuthority, before: startOneJob,
		apply: func(s *scenario, _ *hostKey) {
			job := s.jobs[0] // a recovery drops its enrolment, and the operator can revoke only a key that the relay knows
			testkit.Succeeds(s.t, "enrol the job again", s.enrolJob(job.hostKey, job.Name, job.invite, job.deadline))
			s.revokeJob(job)
		},
	},
}

// createTokenFamily adds a second token, its child and its grandchild, and invites of the first two.
func createTokenFamily(s *scenario, _ *hostKey) {
	created, _ := s.act(true, "tokens", "create", "laptop")
	laptop := decode[admin.TokenResult](s.t, created)
	s.addToken(&modelToken{name: laptop.Name, id: laptop.ID, secret: laptop.Token})
	s.giveOutAccess(s.tokens[1], "helper")
	s.giveOutAccess(s.tokens[2], "monitor")
}

// wayBack is a way to return to a store from before the relay was replaced.
type wayBack struct {
	name      string
	recovered bool // the replacement starts from the bucket, not from the volume
	booted    bool // the retired machine boots once before the restriction
	// volume returns the folder that is served in the end. If it is nil, the retired machine returns.
	volume func(t *testing.T, retired, snapshot string) string
}

var waysBack = []wayBack{
	{name: "return after a move"},
	{name: "return after a recovery", recovered: true},
	{name: "second return", booted: true},
	{name: "second return in a new place", booted: true, volume: func(t *testing.T, retired, _ string) string { return copyFolder(t, retired) }},
	{name: "early snapshot", booted: true, volume: func(_ *testing.T, _, snapshot string) string { return snapshot }},
	{name: "lost volume", booted: true, volume: func(t *testing.T, _, _ string) string { return filepath.Join(t.TempDir(), "volume") }},
}

// tryEachRestrictionAlone requires a relay that went back in time to have a restriction, or to stay
// unhealthy. In a random scenario, the report of one restriction hides the loss of the others.
func tryEachRestrictionAlone(t *testing.T) {
	testkit.Program(t)
	everyWay := os.Getenv("MBX_MODEL_SEEDS") != ""
	for i, r := range loneRestrictions {
		for j, way := range waysBack {
			if !everyWay && j != i%len(waysBack) {
				continue
			}
			t.Run(r.name+"/"+way.name, func(t *testing.T) {
				t.Parallel()
				s := newScenario(t, 0)
				defer s.printSteps()
				s.goBackPast(r, way)
				if !s.relay.awaitsDecision() {
					s.check()
				}
			})
		}
	}
	t.Run("harmless rehearsal", func(t *testing.T) {
		t.Parallel()
		s := newScenario(t, 0)
		defer s.printSteps()
		rehearse := func(s *scenario, _ *hostKey) {
			s.block()
			s.takeBackup()
			s.unblock()
			s.presentInvite(s.createInvite(1), true)
		}
		s.goBackPast(loneRestriction{authority: approvalAuthority, apply: rehearse}, wayBack{recovered: true})
		if s.relay.awaitsDecision() {
			t.Errorf("got the conditions %+v; want none that lasts", s.relay.status().Conditions)
		}
	})
}

// goBackPast replaces a new relay, applies r to the replacement, and then serves an earlier store.
// The model keeps every fact.
func (s *scenario) goBackPast(r loneRestriction, way wayBack) {
	k := s.setUpOneSender(r.authority)
	if r.before != nil {
		r.before(s, k)
	}
	s.stop()
	d, retired := s.relay, *s.relay
	snapshot := copyFolder(s.t, retired.dir)

	s.logf("replace the relay")
	d.dir = filepath.Join(s.t.TempDir(), "volume")
	if !way.recovered {
		d.dir = copyFolder(s.t, retired.dir)
	}
	s.launchAndSettle()
	if way.booted {
		s.retired = []*modelRelay{&retired}
		s.bootRetired()
	}
	facts := len(s.model.history)
	r.apply(s, k)
	if len(s.model.history) == facts {
		s.t.Fatal("the restriction was not applied")
	}
	s.check()
	s.stop()

	s.logf("go back")
	s.relay = &retired
	if way.volume != nil {
		retired.dir = way.volume(s.t, retired.dir, snapshot)
	}
	if !retired.serve() {
		s.t.Fatalf("the relay does not start: %v", retired.Err)
	}
	retired.awaitIdle()
}

// setUpOneSender starts a relay with a bucket, an admin token and a backup, and returns the key of its
// only sender. With approvals, the sender has used one of an invite's two uses.
func (s *scenario) setUpOneSender(authority string) *hostKey {
	s.relay, s.authority = newModelRelay(s.t, false, true), authority
	if authority == accountAuthority {
		s.prepare(accountAuthority)
	} else {
		s.prepare(approvalAuthority)
	}
	s.launchAndSettle()
	if authority == approvalAuthority {
		s.presentInvite(s.createInvite(2), true)
	} else {
		s.hosts = append(s.hosts, newModelHost("sender", s.accountOr("acme")))
	}
	s.changeTokens()
	s.check()
	s.takeBackup()
	return s.hosts[1].current()
}

// launchAndSettle starts the relay with all its settings and a working bucket.
func (s *scenario) launchAndSettle() {
	s.launch(s.allSettings())
	s.relay.awaitIdle()
}
