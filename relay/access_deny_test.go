package relay_test

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/server/relaytest"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

func list(id string, iat time.Duration, entries ...relay.DenyEntry) string {
	return string(testkit.Must(json.Marshal(relay.DenyList{ID: id, IAT: t0.Add(iat), Expires: t0.Add(iat + time.Hour), Deny: entries})))
}

func byKey(h *wiretest.Host) relay.DenyEntry {
	return relay.DenyEntry{HostFP: h.Pub().Fingerprint(), Reason: "stolen"}
}

func (r *rig) deny(source, token string) relay.DenyResult {
	r.t.Helper()
	res, err := r.Relay.ApplyDenyList(r.t.Context(), source, token)
	testkit.Succeeds(r.t, "deny", err)
	return res
}

// allDenials lists every denial, newest first.
func (r *rig) allDenials() (list []store.Denial) {
	r.t.Helper()
	r.View(func(v store.Reader) error {
		return v.Denials("", 0, func(d store.Denial) bool { list = append(list, d); return true })
	})
	return list
}

// A host that matches every field of an entry is refused on its next request, in an open
// long poll and at enrolment. Other hosts are not affected.
func TestDenialsOfTheIssuer(t *testing.T) {
	t.Parallel()
	fp := func(h *wiretest.Host) string { return h.Pub().Fingerprint() }
	for _, tt := range []struct {
		name  string
		entry func(beta *wiretest.Host) relay.DenyEntry
		hit   bool
	}{
		{"the host", func(b *wiretest.Host) relay.DenyEntry { return relay.DenyEntry{HostFP: fp(b)} }, true},
		{"the credential", func(*wiretest.Host) relay.DenyEntry { return relay.DenyEntry{ClientID: "c-1"} }, true},
		{"both", func(b *wiretest.Host) relay.DenyEntry { return relay.DenyEntry{HostFP: fp(b), ClientID: "c-1"} }, true},
		{"the host with another credential", func(b *wiretest.Host) relay.DenyEntry { return relay.DenyEntry{HostFP: fp(b), ClientID: "c-9"} }, false},
		{"another host with the credential", func(*wiretest.Host) relay.DenyEntry {
			return relay.DenyEntry{HostFP: fp(wiretest.NewHost("x")), ClientID: "c-1"}
		}, false},
		{"another credential", func(*wiretest.Host) relay.DenyEntry { return relay.DenyEntry{ClientID: "c-9"} }, false},
	} {
		bubble(t, tt.name, func(t *testing.T) {
			r := newRig(t, hosted)
			alpha := r.Enrol("alpha", session{Account: "acme", Client: "c-2", For: 15 * time.Minute}.proof())
			beta := r.Enrol("beta", quarter.proof())
			e := tt.entry(beta)
			e.Reason = "stolen"
			p, other := r.poll(t.Context(), beta, relay.PullQuery{}), r.poll(t.Context(), alpha, relay.PullQuery{})
			testkit.Equal(t, "added", r.deny(relay.SourceIssuer, list("l-1", 0, e)).Added, 1)
			r.caller(alpha)
			other.wantWaiting("another host's poll")
			if !tt.hit {
				p.wantWaiting("poll")
				r.caller(beta)
			} else {
				_, err := p.wantResult("poll", 0)
				refused(t, "poll", err, relay.Unauthorized, "DENIED")
				_, err = r.authenticate(beta)
				testkit.Equal(t, "refusal text", refused(t, "signed request", err, relay.Unauthorized, "DENIED").Text, "stolen")
				refused(t, "enrol", r.TryEnrol(beta, "", quarter.proof()), relay.Forbidden, "DENIED")
				r.pushed(alpha, relaytest.Mail(alpha, beta), "accepted") // its mail is still queued
			}
			r.pushed(alpha, relaytest.Mail(alpha, alpha), "accepted")
			if tt.hit {
				return
			}
			_, err := p.wantResult("poll", wait)
			testkit.Succeeds(t, "poll", err)
		})
	}
}

// A host whose credential was denied can enrol again with a new one.
func TestDeniedCredentialIsReplaced(t *testing.T) {
	t.Parallel()
	r := newRig(t, hosted)
	beta := r.Enrol("beta", quarter.proof())
	r.deny(relay.SourceIssuer, list("l-1", 0, relay.DenyEntry{HostFP: beta.Pub().Fingerprint(), ClientID: "c-1"}, relay.DenyEntry{ClientID: "c-1"}))
	refused(t, "the old one", r.TryEnrol(beta, "", quarter.proof()), relay.Forbidden, "DENIED")
	next := quarter
	next.Client = "c-2"
	testkit.Succeeds(t, "a new one", r.TryEnrol(beta, "", next.proof()))
	r.caller(beta)
	e, _ := r.enrolment(beta)
	testkit.Equal(t, "client", e.ClientID, "c-2")
}

// A replayed list is refused, as is an older one that adds nothing.
// Fetching the same list again is not an error.
func TestDenyListIsAppliedOnce(t *testing.T) {
	t.Parallel()
	r := newRig(t, hosted)
	h := wiretest.NewHost("mallory")
	testkit.Equal(t, "added", r.deny(relay.SourceIssuer, list("l-1", 0, byKey(h))).Added, 1)
	again := func(what, token, code string) {
		t.Helper()
		_, err := r.Relay.ApplyDenyList(t.Context(), relay.SourceIssuer, token)
		refused(t, what, err, relay.Conflict, code)
	}
	before := r.dump()
	again("the same again", list("l-1", 0, byKey(h)), "SEEN")
	again("its jti with a newer iat", list("l-1", time.Minute, byKey(wiretest.NewHost("x"))), "SEEN")
	again("an older one with nothing new", list("l-0", -time.Second, byKey(h)), "OLDER")
	testkit.Equal(t, "the store", r.dump(), before)
	testkit.Equal(t, "of the same second", r.deny(relay.SourceIssuer, list("l-2", 0, byKey(h))).Added, 0)
	_, err := r.Relay.ApplyDenyList(t.Context(), relay.SourceIssuer, "junk")
	refused(t, "junk", err, relay.Unauthorized, "TOKEN_SIGNATURE")

	// Fetched lists are ordered separately, so one may be older than a pushed list.
	pulled := list("l-3", -time.Hour, byKey(wiretest.NewHost("y")))
	testkit.Equal(t, "pulled", r.deny(relay.SourceIssuerList, pulled), relay.DenyResult{Added: 1})
	testkit.Equal(t, "pulled again", r.deny(relay.SourceIssuerList, pulled), relay.DenyResult{Known: true})
	_, err = r.Relay.ApplyDenyList(t.Context(), relay.SourceIssuerList, list("l-4", -2*time.Hour))
	refused(t, "an older one pulled", err, relay.Conflict, "OLDER")
	r.restart()
	again("after a restart", list("l-1", 0, byKey(h)), "SEEN")
	again("older after a restart", list("l-0", -time.Second), "OLDER")
}

// A denial lasts until its end time, but at least as long as a token, and is pruned a day
// later. One without an end time lasts until the operator removes it.
func TestDenialsEnd(t *testing.T) {
	t.Parallel()
	r := newRig(t, hosted)
	past, soon, never := wiretest.NewHost("past"), wiretest.NewHost("soon"), wiretest.NewHost("never")
	entry := func(h *wiretest.Host, until time.Time) relay.DenyEntry {
		e := byKey(h)
		e.Until = until
		return e
	}
	entries := []relay.DenyEntry{entry(past, t0.Add(-time.Hour)), entry(soon, t0.Add(2*time.Hour)), entry(never, time.Time{})}
	testkit.Equal(t, "added", r.deny(relay.SourceIssuerList, list("l-1", 0, entries...)).Added, 3)
	denied := func(after time.Duration, want ...bool) {
		t.Helper()
		r.Clock.Set(t0.Add(after))
		for i, h := range []*wiretest.Host{past, soon, never} {
			err := r.TryEnrol(h, "", quarter.proof())
			if _, refusal := err.(*relay.Error); refusal != want[i] {
				t.Errorf("%s after %s: got %v; want denied %v", h.Name, after, err, want[i])
			}
		}
	}
	denied(16*time.Minute-time.Millisecond, true, true, true)
	denied(16*time.Minute, false, true, true)
	denied(2*time.Hour, false, false, true)
	// Fetching the same entries under a new list ID adds nothing.
	testkit.Equal(t, "added", r.deny(relay.SourceIssuerList, list("l-2", time.Hour, entries...)).Added, 0)

	prune := func(want int64) {
		t.Helper()
		n, err := r.Relay.PruneDenials(t.Context())
		testkit.Succeeds(t, "prune", err)
		testkit.Equal(t, "pruned", n, want)
	}
	r.Clock.Set(t0.Add(day + 16*time.Minute))
	prune(0)
	r.Clock.Advance(time.Millisecond)
	prune(1)
	r.Clock.Advance(day)
	prune(1)
	testkit.Equal(t, "left", len(r.allDenials()), 1)
	_, err := r.Relay.Unblock(t.Context(), relay.DenialRef{ID: r.allDenials()[0].ID}, operator)
	testkit.Succeeds(t, "remove", err)
	denied(3*day, false, false, false)
}

// A host cannot evade a denial by rotating its key, either before or after the denial.
func TestDenialsFollowRotations(t *testing.T) {
	t.Parallel()
	r := newRig(t, hosted)
	first := r.Enrol("beta", quarter.proof())
	last := r.rotated(r.rotated(first))
	testkit.Equal(t, "added", r.deny(relay.SourceIssuer, list("l-1", 0, byKey(first))).Added, 2)
	_, err := r.authenticate(last)
	refused(t, "signed request", err, relay.Unauthorized, "DENIED")
	_, err = r.rotate(last, wiretest.NewHost("beta"))
	refused(t, "rotate", err, relay.BadRequest, "DENIED")

	gamma := r.Enrol("gamma", session{Account: "acme", Client: "c-3", For: 15 * time.Minute}.proof())
	r.deny(relay.SourceIssuer, list("l-2", 0, relay.DenyEntry{ClientID: "c-3"}))
	_, err = r.rotate(gamma, wiretest.NewHost("gamma"))
	refused(t, "rotate of a denied credential", err, relay.BadRequest, "DENIED")
}

func TestOperatorDenialsFollowRotations(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name string
		deny func(r *rig, first *wiretest.Host) (bool, error)
	}{
		{"a denial", func(r *rig, first *wiretest.Host) (bool, error) {
			_, changed, err := r.Relay.AddDenial(r.t.Context(), relay.DenialSpec{HostFP: first.Pub().Fingerprint()}, because("lost"))
			return changed, err
		}},
		{"a block", func(r *rig, first *wiretest.Host) (bool, error) {
			return r.Relay.Block(r.t.Context(), first.Pub(), time.Time{}, because("lost"))
		}},
	} {
		bubble(t, tt.name, func(t *testing.T) {
			r := newRig(t)
			first := r.Enrol("beta")
			last := r.rotated(r.rotated(first))
			p := r.poll(t.Context(), last, relay.PullQuery{})
			changed, err := tt.deny(r, first)
			testkit.Succeeds(t, "deny", err)
			testkit.Equal(t, "changed", changed, true)
			_, err = p.wantResult("poll", 0)
			refused(t, "poll", err, relay.Unauthorized, "DENIED")
			_, err = r.authenticate(last)
			testkit.Equal(t, "refusal text", refused(t, "signed request", err, relay.Unauthorized, "DENIED").Text, "lost")
			testkit.Equal(t, "of the old key and of the last", len(r.allDenials()), 2)
			before := r.dump()
			changed, err = tt.deny(r, first)
			testkit.Succeeds(t, "again", err)
			testkit.Equal(t, "changed", changed, false)
			testkit.Equal(t, "the store", r.dump(), before)
		})
	}
}

// A long list is applied completely, with short log entries. Entries from an interrupted
// attempt are not added again.
func TestLongDenyList(t *testing.T) {
	t.Parallel()
	r := newRig(t, hosted)
	var entries []relay.DenyEntry
	for i := range 1201 {
		entries = append(entries, relay.DenyEntry{ClientID: fmt.Sprintf("c-%d", i), Reason: "closed"})
	}
	testkit.Succeeds(t, "a part", r.Store.Update(t.Context(), func(tx store.Tx) error {
		return tx.AddDenial(store.Denial{ClientID: "c-7", Reason: "closed", Source: relay.SourceIssuer, AddedAt: t0})
	}))
	testkit.Equal(t, "added", r.deny(relay.SourceIssuer, list("l-1", 0, entries...)).Added, 1200)
	testkit.Equal(t, "denials", len(r.allDenials()), 1201)
	added := 0
	for _, o := range r.log("deny") {
		var entry struct {
			Actor   string
			Added   int
			Denials []any
		}
		testkit.Succeeds(t, "the log's line", json.Unmarshal(o.Receipt, &entry))
		testkit.Equal(t, "actor", entry.Actor, "issuer")
		testkit.Equal(t, "named", len(entry.Denials), 50)
		added += entry.Added
	}
	testkit.Equal(t, "added by the log", added, 1200)
}

// Denying a credential that many hosts share ends all their long polls.
func TestDenialOfManyHosts(t *testing.T) {
	t.Parallel()
	bubble(t, "many", func(t *testing.T) {
		r := newRig(t, hosted)
		var hosts []*wiretest.Host
		for i := range 130 {
			hosts = append(hosts, r.Enrol(fmt.Sprintf("h%d", i), quarter.proof()))
		}
		var polls []*poll
		for _, h := range hosts {
			polls = append(polls, r.poll(t.Context(), h, relay.PullQuery{}))
		}
		r.deny(relay.SourceIssuer, list("l-1", 0, relay.DenyEntry{ClientID: "c-1"}))
		for _, p := range polls {
			_, err := p.wantResult("poll", 0)
			refused(t, "poll", err, relay.Unauthorized, "DENIED")
		}
	})
}

// Denying a credential ends the long poll of a host with many former keys, even if its
// current key is not among those examined.
func TestDenialOfManyKeys(t *testing.T) {
	t.Parallel()
	bubble(t, "rotated often", func(t *testing.T) {
		r := newRig(t, hosted, limits(func(l *relay.Limits) { l.RotationsPerDay = 1000 }))
		h := r.Enrol("beta", quarter.proof())
		for range 110 {
			h = r.rotated(h)
		}
		last := r.rotatedBehind(h)
		p := r.poll(t.Context(), last, relay.PullQuery{})
		r.deny(relay.SourceIssuer, list("l-1", 0, relay.DenyEntry{ClientID: "c-1"}))
		_, err := p.wantResult("poll", 0)
		refused(t, "poll", err, relay.Unauthorized, "DENIED")
	})
}

// rotatedBehind rotates h to a key that sorts after nearly all others in the store.
func (r *rig) rotatedBehind(h *wiretest.Host) *wiretest.Host {
	r.t.Helper()
	last := wiretest.NewHost(h.Name)
	for k := last.Pub(); k[0] < 0xff; k = last.Pub() {
		last = wiretest.NewHost(h.Name)
	}
	_, err := r.rotate(h, last)
	testkit.Succeeds(r.t, "rotate", err)
	return last
}

// A dry run of a denial wakes no poll. Removing a credential's denial readmits its hosts.
func TestDryDenialWakesNoPoll(t *testing.T) {
	t.Parallel()
	bubble(t, "dry", func(t *testing.T) {
		r := newRig(t, hosted)
		beta := r.rotatedBehind(r.Enrol("beta", quarter.proof()))
		p := r.poll(t.Context(), beta, relay.PullQuery{})
		dry := because("lost")
		dry.Dry = true
		_, changed, err := r.Relay.AddDenial(t.Context(), relay.DenialSpec{ClientID: "c-1"}, dry)
		testkit.Succeeds(t, "dry run", err)
		testkit.Equal(t, "changed", changed, true)
		p.wantWaiting("after a dry run")
		d, _, err := r.Relay.AddDenial(t.Context(), relay.DenialSpec{ClientID: "c-1"}, because("lost"))
		testkit.Succeeds(t, "deny", err)
		_, err = p.wantResult("poll", 0)
		refused(t, "poll", err, relay.Unauthorized, "DENIED")
		_, err = r.Relay.Unblock(t.Context(), relay.DenialRef{ID: d.ID}, operator)
		testkit.Succeeds(t, "remove", err)
		entry := r.lastLogEntry("unblock")
		testkit.Equal(t, "host", entry.Host.Name+" "+entry.Host.Fingerprint, "beta "+beta.Pub().Fingerprint())
		r.caller(beta)
	})
}

func TestOperatorDenies(t *testing.T) {
	t.Parallel()
	r := newRig(t, hosted)
	beta := r.Enrol("beta", quarter.proof())
	add := func(s relay.DenialSpec) (store.Denial, bool) {
		t.Helper()
		d, changed, err := r.Relay.AddDenial(t.Context(), s, because("lost"))
		testkit.Succeeds(t, "add", err)
		return d, changed
	}
	d, changed := add(relay.DenialSpec{ClientID: "c-1"})
	testkit.Equal(t, "changed", changed, true)
	testkit.Equal(t, "client", d.ClientID, "c-1")
	_, err := r.authenticate(beta)
	testkit.Equal(t, "refusal text", refused(t, "signed request", err, relay.Unauthorized, "DENIED").Text, "lost")
	again, changed := add(relay.DenialSpec{ClientID: "c-1"})
	testkit.Equal(t, "changed", changed, false)
	testkit.Equal(t, "id", again.ID, d.ID)
	longer, changed := add(relay.DenialSpec{ClientID: "c-1", Until: t0.Add(time.Hour)})
	testkit.Equal(t, "changed", changed, true)
	testkit.Equal(t, "denials", len(r.allDenials()), 1)
	was, err := r.Relay.Unblock(t.Context(), relay.DenialRef{ID: longer.ID}, operator)
	testkit.Succeeds(t, "remove", err)
	testkit.Equal(t, "removed", was.ClientID, "c-1")
	r.caller(beta)

	dry := because("lost")
	dry.Dry = true
	before := r.dump()
	_, changed, err = r.Relay.AddDenial(t.Context(), relay.DenialSpec{HostFP: beta.Pub().Fingerprint(), ClientID: "c-1"}, dry)
	testkit.Succeeds(t, "dry run", err)
	testkit.Equal(t, "changed", changed, true)
	for _, bad := range []relay.DenialSpec{
		{}, {HostFP: "nobody"}, {ClientID: strings.Repeat("c", 201)}, {ClientID: "a\x1b[2J"}, {ClientID: "a\xff"},
		{ClientID: "c-1", Until: t0},
	} {
		if _, _, err := r.Relay.AddDenial(t.Context(), bad, operator); err == nil {
			t.Errorf("%+v: got no error; want a refusal", bad)
		}
	}
	testkit.Equal(t, "the store", r.dump(), before)
}

func TestDenyOnARelayWithoutIssuer(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	_, err := r.Relay.ApplyDenyList(t.Context(), relay.SourceIssuer, list("l-1", 0))
	refused(t, "deny", err, relay.NotFound, "NOT_FOUND")
}

// Observers get one effect for each transaction that adds entries of a list.
func TestDenyListIsObserved(t *testing.T) {
	t.Parallel()
	o := &recorder{names: map[wire.PublicKey]string{}}
	r := newRig(t, hosted, func(s *setup) { s.Observers = []relay.Observer{o} })
	entries := make([]relay.DenyEntry, 700)
	for i := range entries {
		entries[i] = relay.DenyEntry{ClientID: fmt.Sprintf("c-%d", i)}
	}
	r.deny(relay.SourceIssuer, list("l-1", 0, entries...))
	r.deny(relay.SourceIssuer, list("l-2", time.Hour, entries...))
	r.deny(relay.SourceIssuerList, list("l-3", 0, entries[0]))
	var got []string
	for _, e := range o.seen {
		if e.Kind == relay.DenyListed {
			got = append(got, fmt.Sprintf("%s %d", e.Actor, e.Count))
		}
	}
	testkit.Equal(t, "notified", strings.Join(got, ", "), "issuer 500, issuer 200, issuer-list 1")
}
