package relay_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/server/relaytest"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

// credential returns a proof of the account acme.
func credential(client string) string {
	return session{Account: "acme", Client: client, For: 15 * time.Minute}.proof()
}

func onHostedStores(t *testing.T, test func(*testing.T, *rig), change ...func(*setup)) {
	onEitherStore(t, test, append([]func(*setup){hosted}, change...)...)
}

// onEitherStore runs a test on SQLite and PostgreSQL. The clock starts in the past, because
// PostgreSQL deletes nothing that is recent by its own clock.
func onEitherStore(t *testing.T, test func(*testing.T, *rig), change ...func(*setup)) {
	t.Parallel()
	t.Run("SQLite", func(t *testing.T) { test(t, newRig(t, change...)) })
	t.Run("PostgreSQL", func(t *testing.T) {
		c := newCluster(t)
		c.began = c.began.Add(-30 * day).Truncate(time.Second)
		r := c.open(append(change, func(s *setup) { s.StoreNow = s.Now })...)
		r.ageHeartbeat(0) // or the store's age would look like a clock jump
		r.StartRelay()
		test(t, r)
	})
}

// denyBriefly has the issuer deny a host or credential for the shortest time.
func (r *rig) denyBriefly(source string, e relay.DenyEntry) {
	r.t.Helper()
	e.Until = r.Clock.Now()
	r.deny(source, r.issueList(0, e))
}

// pruneAllDenials moves the clock until the brief denials are pruned.
func (r *rig) pruneAllDenials() {
	r.t.Helper()
	r.Clock.Advance(day + time.Hour)
	_, err := r.Relay.PruneDenials(r.t.Context())
	testkit.Succeeds(r.t, "prune", err)
	testkit.Equal(r.t, "denials left", len(r.allDenials()), 0)
}

func (r *rig) liftNewestDenial() {
	r.t.Helper()
	_, err := r.Relay.Unblock(r.t.Context(), relay.DenialRef{ID: r.allDenials()[0].ID}, operator)
	testkit.Succeeds(r.t, "unblock", err)
}

// wantReplaceable enrols a new host under old's name, and checks whether that revokes old.
func (r *rig) wantReplaceable(old *wiretest.Host, want bool) {
	r.t.Helper()
	err := r.TryEnrol(wiretest.NewHost(old.Name), "", credential("new"))
	if want {
		testkit.Succeeds(r.t, "replace "+old.Name, err)
	} else {
		refused(r.t, "replace "+old.Name, err, relay.Conflict, "NAME_TAKEN")
	}
	e, _ := r.enrolment(old)
	testkit.Equal(r.t, old.Name+" is revoked", !e.Live(), want)
}

// replacementCases start with a host whose client ID is its name. A rotation changes *h.
var replacementCases = []struct {
	name        string
	replaceable bool
	prepare     func(r *rig, h *wiretest.Host)
}{
	{"not-denied", false, func(*rig, *wiretest.Host) {}},
	{"by-key", true, func(r *rig, h *wiretest.Host) { r.denyBriefly(relay.SourceIssuer, byKey(h)) }},
	{"by-client", true, func(r *rig, h *wiretest.Host) {
		r.denyBriefly(relay.SourceIssuerList, relay.DenyEntry{ClientID: h.Name})
	}},
	{"by-both", true, func(r *rig, h *wiretest.Host) {
		r.denyBriefly(relay.SourceIssuer, relay.DenyEntry{HostFP: h.Pub().Fingerprint(), ClientID: h.Name})
	}},
	{"other-client", false, func(r *rig, h *wiretest.Host) {
		r.denyBriefly(relay.SourceIssuer, relay.DenyEntry{HostFP: h.Pub().Fingerprint(), ClientID: "other"})
	}},
	{"by-former-key", true, denyFormerKey},
	{"rotated-since", true, func(r *rig, h *wiretest.Host) {
		r.denyBriefly(relay.SourceIssuer, byKey(h))
		r.Clock.Advance(time.Hour)
		*h = *r.rotated(r.rotated(h))
	}},
	{"blocked", false, func(r *rig, h *wiretest.Host) {
		testkit.Must(r.Relay.Block(r.t.Context(), h.Pub(), r.Clock.Now().Add(time.Hour/2), operator))
	}},
	{"lifted", false, func(r *rig, h *wiretest.Host) {
		denyFormerKey(r, h)
		r.liftNewestDenial()
	}},
	{"second-lifted", false, func(r *rig, h *wiretest.Host) {
		r.denyBriefly(relay.SourceIssuer, byKey(h))
		r.Clock.Advance(time.Hour)
		r.denyBriefly(relay.SourceIssuer, byKey(h))
		r.liftNewestDenial()
	}},
	{"enrolled-since", false, denyAndReadmit},
	{"denied-again", true, func(r *rig, h *wiretest.Host) {
		denyAndReadmit(r, h)
		r.denyBriefly(relay.SourceIssuer, byKey(h))
	}},
	{"signed-in-again", false, func(r *rig, h *wiretest.Host) {
		r.denyBriefly(relay.SourceIssuer, relay.DenyEntry{ClientID: h.Name})
		r.Clock.Advance(time.Second)
		testkit.Succeeds(r.t, "enrol", r.TryEnrol(h, "", credential("second")))
	}},
}

func denyFormerKey(r *rig, h *wiretest.Host) {
	entry := byKey(h)
	*h = *r.rotated(h)
	r.denyBriefly(relay.SourceIssuer, entry)
}

func denyAndReadmit(r *rig, h *wiretest.Host) {
	r.denyBriefly(relay.SourceIssuer, byKey(h))
	r.Clock.Advance(time.Hour)
	testkit.Succeeds(r.t, "enrol", r.TryEnrol(h, "", credential(h.Name)))
}

//test:slow
func TestWhichHostsCanBeReplaced(t *testing.T) {
	onHostedStores(t, func(t *testing.T, r *rig) {
		for stage, wait := range map[string]func(){
			"active": func() {}, "expired": func() { r.Clock.Advance(time.Hour) }, "pruned": r.pruneAllDenials,
		} {
			for _, c := range replacementCases {
				name := c.name + "-" + stage
				h := r.Enrol(name, credential(name))
				c.prepare(r, h)
				wait()
				r.wantReplaceable(h, c.replaceable)
			}
		}
	})
}

// The backup predates the denials. The second restore also undoes the new hosts' enrolments.
//
//test:slow
func TestReplacementAfterRestore(t *testing.T) {
	t.Parallel()
	for _, pruned := range []bool{false, true} {
		t.Run(fmt.Sprint("pruned ", pruned), func(t *testing.T) {
			onRestoredStores(t, func(t *testing.T, r *rig, source string) {
				var hosts []*wiretest.Host
				for _, c := range replacementCases {
					hosts = append(hosts, r.Enrol(c.name, credential(c.name)))
				}
				backup := r.snapshot()
				for i, c := range replacementCases {
					c.prepare(r, hosts[i])
				}
				if pruned {
					r.pruneAllDenials()
				}
				for range 2 {
					r.restore(backup, source)
					for i, c := range replacementCases {
						r.wantReplaceable(hosts[i], c.replaceable)
					}
				}
				r.restore(backup, source)
				refused(t, "a replaced host", r.TryEnrol(hosts[1], "", credential("third")), relay.Forbidden, "REVOKED")
			}, hosted)
		})
	}
}

func TestReplacementRevokesTheOldHost(t *testing.T) {
	onHostedStores(t, func(t *testing.T, r *rig) {
		o := &recorder{}
		r.Observers = []relay.Observer{o}
		r.StartRelay()
		studio, old := r.Enrol("studio", credential("studio")), r.Enrol("laptop", credential("old"))
		r.pushed(studio, relaytest.Mail(studio, old), "accepted")
		r.denyBriefly(relay.SourceIssuer, relay.DenyEntry{ClientID: "old"})

		next := wiretest.NewHost("LAPTOP")
		refused(t, "the denied credential", r.TryEnrol(next, "", credential("old")), relay.Forbidden, "DENIED")
		refused(t, "another account", r.TryEnrol(next, "", session{Account: "other", Client: "x"}.proof()), relay.Unavailable, "FULL")
		o.refuse = relay.Enrolled
		testkit.Equal(t, "a late failure", r.TryEnrol(next, "", credential("new")) != nil, true)
		e, _ := r.enrolment(old)
		testkit.Equal(t, "live after the refusals", e.Live(), true)

		o.refuse, o.seen = "", nil
		testkit.Succeeds(t, "replace", r.TryEnrol(next, "", credential("new")))
		testkit.Equal(t, "observed", slices.ContainsFunc(o.seen, func(e relay.Effect) bool { return e.Kind == relay.Revoked }), true)
		testkit.Equal(t, "logged", strings.Contains(string(r.log("revoke")[0].Receipt), old.Pub().Fingerprint()), true)
		r.View(func(v store.Reader) error {
			subjects, _, err := relay.PendingAccessSubjects(v)
			testkit.Equal(t, "waits for the bucket", slices.Contains(subjects, old.Pub().String()), true)
			return err
		})
		testkit.Equal(t, "the new host's mail", r.queued(next), "")
		r.Clock.Advance(15 * day)
		r.sweep()
		testkit.Equal(t, "expiry notices", len(r.queue(studio)), 1)
		refused(t, "the old host", r.TryEnrol(old, "", credential("third")), relay.Forbidden, "REVOKED")
	}, limits(func(l *relay.Limits) { l.Enrolments = 2 }))
}

//test:slow
func TestReplacementOfASharedClient(t *testing.T) {
	onHostedStores(t, func(t *testing.T, r *rig) {
		for i := range 110 {
			r.Enrol(fmt.Sprint("host", i), credential("shared"))
		}
		last, back := r.rotatedBehind(r.Enrol("last", credential("shared"))), r.Enrol("back", credential("shared"))
		r.denyBriefly(relay.SourceIssuer, relay.DenyEntry{ClientID: "shared"})
		r.pruneAllDenials()
		r.wantReplaceable(r.rotated(last), true)
		testkit.Succeeds(t, "enrol", r.TryEnrol(back, "", credential("shared")))
		r.wantReplaceable(back, false)
	})
}

// Either the old host enrols again or the new one replaces it.
func TestReplacementRacesWithReadmission(t *testing.T) {
	a, b := twoReplicas(t, hosted)
	old := a.Enrol("laptop", credential("old"))
	a.denyBriefly(relay.SourceIssuer, relay.DenyEntry{ClientID: "old"})
	readmitted := make(chan error)
	go func() { readmitted <- a.TryEnrol(old, "", credential("second")) }()
	errNew := b.TryEnrol(wiretest.NewHost("laptop"), "", credential("new"))
	if errOld := <-readmitted; errOld == nil {
		refused(t, "the new host", errNew, relay.Conflict, "NAME_TAKEN")
	} else {
		refused(t, "the old host", errOld, relay.Forbidden, "REVOKED")
		testkit.Succeeds(t, "the new host", errNew)
	}
}

func TestDenialSaysWhetherItIsTheIssuers(t *testing.T) {
	onHostedStores(t, func(t *testing.T, r *rig) {
		r.denyBriefly(relay.SourceIssuer, relay.DenyEntry{ClientID: "pushed"})
		r.denyBriefly(relay.SourceIssuerList, relay.DenyEntry{ClientID: "fetched"})
		_, _, err := r.Relay.AddDenial(t.Context(), relay.DenialSpec{ClientID: "blocked"}, operator)
		testkit.NoError(t, err)
		for client, want := range map[string]bool{"pushed": true, "fetched": true, "blocked": false} {
			e := refused(t, client, r.TryEnrol(wiretest.NewHost(client), "", credential(client)), relay.Forbidden, "DENIED")
			testkit.Equal(t, client, e.ByIssuer, want)
		}
	})
}
