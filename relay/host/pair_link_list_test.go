package host

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func (h *testHost) cancelLink(link wire.Link) LinkInfo {
	h.w.t.Helper()
	cancelled, err := h.CancelLink(h.w.t.Context(), h.LinkID(link))
	testkit.NoError(h.w.t, err)
	return cancelled
}

func (h *testHost) wantLinkError(o LinkOptions, want error, text string) {
	h.w.t.Helper()
	before := len(h.links())
	_, err := h.NewPairLink(h.w.t.Context(), o)
	testkit.ErrorIs(h.w.t, "the error", err, want)
	testkit.Contains(h.w.t, "the error", fmt.Sprint(err), text)
	testkit.Equal(h.w.t, "links", len(h.links()), before)
}

func TestLinksAreListedAndCancelledOneByOne(t *testing.T) {
	w := newWorld(t)
	home := w.host("home")
	var links []wire.Link
	for _, o := range []LinkOptions{{}, {GroupUses: 3}, {Jobs: 2}, {Jobs: 1}} {
		links = append(links, home.linkWith(o))
		w.clock.Advance(time.Second)
	}
	plain, forGroup, cancelled, kept := links[0], links[1], links[2], links[3]
	running, waiting := home.admit(cancelled), w.newJob(cancelled, jobLife)
	describe := func() (lines []string) {
		for _, l := range home.links() {
			lines = append(lines, fmt.Sprint(l.ID, " ", l.Kind, " ", l.Slots, " ", l.Jobs))
		}
		return lines
	}
	want := []string{home.LinkID(plain) + " plain 1 []", home.LinkID(forGroup) + " group 3 []",
		home.LinkID(cancelled) + " jobs 2 [" + running.Name() + "]", home.LinkID(kept) + " jobs 1 []"}
	testkit.EqualSlices(t, "links", describe(), want)

	waiting.advance()
	info := testkit.Must(home.CancelLink(t.Context(), strings.ToUpper(home.LinkID(cancelled))))
	testkit.EqualSlices(t, "its jobs", info.Jobs, []string{running.Name()})
	testkit.EqualSlices(t, "links afterwards", describe(), []string{want[0], want[1], want[3]})
	_, err := home.CancelLink(t.Context(), home.LinkID(cancelled))
	testkit.ErrorIs(t, "a second cancellation", err, errNoLink)
	home.tick()
	waiting.wantAdvanceError(ErrLinkRefused, "cancelled")
	w.newJob(cancelled, jobLife).wantAdvanceError(ErrLinkRefused, "cancelled")
	running.finish(home)
	home.wantJobs()

	home.cancelLink(forGroup)
	home.tick()
	w.host("member").wantJoinError(forGroup, ErrLinkRefused, "cancelled")
	laptop := w.host("laptop")
	laptop.useLink(plain)
	home.wantPeers(laptop, home.admit(kept).testHost)
}

func TestCancelledJobLinkAdmitsNobodyThatTheRelayOffers(t *testing.T) {
	for name, cancel := range map[string]func(home *testHost, link wire.Link){
		"that link": func(home *testHost, link wire.Link) { home.cancelLink(link) },
		"all links": func(home *testHost, _ wire.Link) {
			links, _, err := home.CancelPairing(home.w.t.Context())
			testkit.Equal(home.w.t, "cancelled", testkit.Must(links, err), 1)
		},
	} {
		t.Run(name, func(t *testing.T) {
			home, link := newJobHome(t, 2)
			home.admit(link).finish(home)
			cancel(home, link)
			home.w.relay.inSlot(0, home.keyOf(link).JobRequest(newHostKey(), t0.Add(jobLife)))
			home.tick()
			home.wantJobs()
			home.wantRefusal("was cancelled")
			testkit.Equal(t, "links", len(home.links()), 0)
		})
	}
}

// The slots of cancelled links make way for new ones, while their jobs are still running.
func TestJobLinkCanBeRenewedForEver(t *testing.T) {
	const slots = hostdb.MaxOpenOffers / 2
	home := newWorld(t).host("home")
	link := home.jobLink(slots, nil)
	var running []*testJob
	for range 4 {
		home.w.clock.Advance(time.Second)
		next := home.jobLink(slots, nil)
		home.wantLinkError(jobLinkOptions(2, nil), errTooManyLinks, "only 1 use of 45 is free; pass --jobs 1")
		running = append(running, home.admit(link), home.admit(next))
		home.cancelLink(link)
		link = next
	}
	home.wantJobs(running...)
	for _, job := range running {
		job.finish(home)
	}
	home.wantJobs()
	home.wantQuiet()
}

func TestJobLinkOptionsAreChecked(t *testing.T) {
	home := newWorld(t).host("home")
	for _, o := range []LinkOptions{
		{Life: day, Jobs: -1}, {Life: day, Jobs: wire.MaxLinkUses + 1}, {Jobs: 1}, {Life: wire.MaxJobLinkLife + time.Second, Jobs: 1},
		{Life: day, Jobs: 1, GroupUses: 1}, {Life: day, Jobs: 1, Replace: "laptop"}, {Life: day, Jobs: 1, Token: "token"},
	} {
		home.wantLinkError(o, errBadJobs, "")
	}
}

func TestJobLinkNeedsAnInviteForJobsOnAPrivateRelay(t *testing.T) {
	home, link := newJobHome(t, 1)
	w := home.w
	home.wantLinkError(jobLinkOptions(1, nil), errNoJobs, "invites create --jobs")
	home.wantLinkError(jobLinkOptions(1, new(w.relay.invite())), errNoJobs, "the invite is not for jobs")
	link.Invite = nil
	job := w.newJob(link, jobLife)
	job.wantAdvanceError(ErrInviteRefused, "")
	job.wantEnrolledAtRelay(false)
}

func TestJobLinkIsOnlyForJobs(t *testing.T) {
	home, link := newJobHome(t, 1)
	laptop := home.w.host("laptop")
	laptop.wantJoinError(link, ErrLinkRefused, "")
	testkit.Equal(t, "the invite is saved", laptop.hasInvite(), false)
	_, err := laptop.JoinAsJob(link, t0.Add(jobLife))
	testkit.ErrorIs(t, "a lasting host as a job", err, ErrLinkRefused)
	_, err = home.w.newJob(link, jobLife).JoinAsJob(home.link(), t0.Add(jobLife))
	testkit.ErrorIs(t, "a job with a plain link", err, ErrLinkRefused)
	testkit.ErrorIs(t, "a job in a used home", InitJob(t.Context(), laptop.opts), ErrExists)
}

func TestJobLinkEndsWithItsInvite(t *testing.T) {
	home, first := newJobHome(t, 1)
	home.cancelLink(first)
	w := home.w
	link := home.jobLink(2, w.relay.jobInvite(2*day))
	testkit.Equal(t, "expiry", home.links()[0].ExpiresAt, t0.Add(2*day))
	w.clock.Advance(2*day - time.Minute)
	running, late := home.admit(link), w.newJob(link, jobLife)
	w.clock.Advance(time.Minute)
	late.wantAdvanceError(ErrInviteRefused, "")
	_, err := late.JoinAsJob(link, w.clock.Now().Add(jobLife))
	testkit.ErrorIs(t, "a job that starts now", err, ErrLinkRefused)
	running.finish(home)

	testkit.Equal(t, "listed after its end", len(home.links()), 1)
	w.clock.Advance(wire.PairSlotRetention)
	testkit.Equal(t, "listed a week later", len(home.links()), 0)
}

func TestRelayWithoutJobsIsRefusedBeforeEnrolling(t *testing.T) {
	for text, setUp := range map[string]func(t *testing.T) *testHost{
		"requires accounts": func(t *testing.T) *testHost { return newHosted(t).member("home").testHost },
		"require agentmbx 0.13.0": func(t *testing.T) *testHost {
			w := newWorld(t)
			w.hideFeatures()
			return w.host("home")
		},
	} {
		t.Run(text, func(t *testing.T) {
			home := setUp(t)
			home.wantLinkError(jobLinkOptions(1, nil), errNoJobs, text)

			link := home.link() // as if the relay had changed since a job link was made
			link.Host.Jobs = 1
			job := home.w.newJob(link, jobLife)
			_, err := job.use.Advance(t.Context())
			testkit.Contains(t, "the job's error", fmt.Sprint(err), text)
			testkit.Equal(t, "it has tried to enrol", job.HasTriedToEnrol(), false)
			job.wantEnrolledAtRelay(false)
		})
	}
}

// An older relay would take each slot of a job link for a plain link's.
func TestJobLinkIsNotOfferedToAnOlderRelay(t *testing.T) {
	home, link := newJobHome(t, 1)
	proxy := home.w.hideFeatures()
	home.tickTwice()
	testkit.Equal(t, "offers", proxy.count(callOffers), 0)
	proxy.clearHooks()
	home.wantJobs(home.admit(link))
}

// Version 0.12.0 reads only the other two facts, and would take a job link for a plain one.
func TestJobLinksHaveTheirOwnFact(t *testing.T) {
	home := newWorld(t).host("home")
	const older = "SELECT group_concat(name || value) FROM facts WHERE name IN ('pairings', 'pairings with terms')"
	home.link()
	home.linkWith(LinkOptions{GroupUses: 1})
	before := home.queryValue[string](older)
	home.admit(home.jobLink(2, nil))
	testkit.Equal(t, "the older facts", home.queryValue[string](older), before)
	testkit.Equal(t, "stored slots", home.queryValue[int64]("SELECT json_array_length(value, '$.offers') FROM facts WHERE name = 'job links'"), 2)
}

func TestDoctorChecksJobLinks(t *testing.T) {
	for name, c := range map[string]struct {
		change func(home *testHost, link wire.Link)
		level  Level
		text   string
	}{
		"new": {func(*testHost, wire.Link) {}, LevelOK, "admits 5 jobs at once"},
		"over a month before its end": {func(home *testHost, link wire.Link) {
			home.w.clock.Set(link.Host.Expires.Add(-30*day - time.Second))
		}, LevelOK, "admits 5 jobs at once"},
		"a month before its end": {func(home *testHost, link wire.Link) {
			home.w.clock.Set(link.Host.Expires.Add(-30 * day))
		}, LevelWarn, "agentmbx pair --jobs 5"},
		"expired": {func(home *testHost, link wire.Link) { home.w.clock.Set(link.Host.Expires) }, LevelFail, "it has expired"},
		"revoked invite": {func(home *testHost, link wire.Link) {
			_, _, err := home.w.relay.Relay.RevokeInvite(home.w.t.Context(), link.Invite.ID(), approver)
			testkit.NoError(home.w.t, err)
		}, LevelFail, "the relay refuses its invite"},
		"new relay key": {func(home *testHost, _ wire.Link) {
			r := home.w.relay
			replaceRelayKey(home.w)
			r.approve(home)
			testkit.Must(home.SetRelay(home.w.t.Context(), r.url, r.Key.Public().Fingerprint()))
			home.tick()
		}, LevelFail, "another relay key"},
		"new relay key that the host has not confirmed": {func(home *testHost, _ wire.Link) { replaceRelayKey(home.w) }, LevelFail, "another relay key"},
		"older relay": {func(home *testHost, _ wire.Link) { home.w.hideFeatures() }, LevelFail, "older than 0.13.0"},
		"relay down": {func(home *testHost, _ wire.Link) {
			home.w.relay.on(http.MethodPost, "/v2/relay/pairing/invite", requestLost)
		}, LevelInfo, "could not ask the relay"},
	} {
		t.Run(name, func(t *testing.T) {
			home, link := newJobHome(t, 5)
			c.change(home, link)
			hasCheck(t, home.doctorOnline(), c.level, "jobs", home.LinkID(link), c.text)
			home.cancelLink(link)
			noCheck(t, home.doctorOnline(), c.level, "jobs")
		})
	}
}

func TestDoctorVouchesOnlyForAJobLinkThatWorks(t *testing.T) {
	home, _ := newJobHome(t, 5)
	hasCheck(t, home.doctorOnline(), LevelWarn, "daemon", "not running")
	home.w.relay.on(http.MethodPost, "/v2/relay/pairing/invite", requestLost)
	noCheck(t, home.doctorOnline(), LevelOK, "jobs")
}

func TestLargeJobLinkIsCancelledBeforeItsRenewal(t *testing.T) {
	home, link := newJobHome(t, wire.MaxLinkUses)
	home.w.clock.Set(link.Host.Expires.Add(-day))
	hasCheck(t, home.doctorOnline(), LevelWarn, "jobs", "pair --cancel "+home.LinkID(link)+" to free its slots")
	home.cancelLink(link)
	renewed := home.jobLink(wire.MaxLinkUses, home.w.relay.jobInvite(2*day))
	home.admit(renewed).finish(home)
}

func TestOtherLinksRefuseAnInviteForJobs(t *testing.T) {
	home, link := newJobHome(t, 1)
	for _, uses := range []int{0, 3} {
		home.wantLinkError(LinkOptions{Life: day, GroupUses: uses, Invite: wire.Link{Invite: link.Invite}}, errInviteForJobs, "only for jobs")
	}
	testkit.Equal(t, "open links", len(home.links()), 1)
}

func TestJobAsksForANewLinkAfterARekey(t *testing.T) {
	home, link := newJobHome(t, 1)
	replaceRelayKey(home.w)
	home.w.newJob(link, jobLife).wantAdvanceError(ErrLinkRefused, "for a new link")
}

func TestDoctorReportsThatTheRelayHasBecomePrivate(t *testing.T) {
	w := newWorld(t)
	home := w.host("home")
	home.jobLink(1, nil)
	hasCheck(t, home.doctorOnline(), LevelOK, "jobs", "admits 1 job at once")
	w.relay.Stop()
	w.relay.RequireApproval = true
	w.relay.Start()
	hasCheck(t, home.doctorOnline(), LevelFail, "jobs", "the relay now requires an invite")
}

func TestJobLinkOutlastsAMoveOnlyWithTheOldAddress(t *testing.T) {
	home, link := newJobHome(t, 1)
	w := home.w
	useConfig(home)
	url := w.serve(w.relay)
	w.relay.announce(url)
	runRounds(home)
	testkit.Equal(t, "the host's URL", home.RelayURL(), url)
	home.admit(link).finish(home)
	hasCheck(t, home.doctorOnline(), LevelWarn, "jobs", home.LinkID(link), "still reachable at "+w.relay.url)

	renewed := home.jobLink(1, link.Invite)
	home.cancelLink(link)
	w.relay.intercept(requestLost) // at the old address
	home.admit(renewed).finish(home)
	noCheck(t, home.doctorOnline(), LevelWarn, "jobs")
}

func TestNewLinkReportsItsIDAfterOneDerivation(t *testing.T) {
	home, _ := newJobHome(t, 1)
	derivations, derive := 0, home.pairingKey
	home.pairingKey = func(token string) [32]byte {
		derivations++
		return derive(token)
	}
	var id string
	o := jobLinkOptions(2, home.w.relay.jobInvite(time.Hour))
	o.Created = func(created string) { id = created }
	testkit.Must(home.NewPairLink(t.Context(), o))
	testkit.Equal(t, "ID", id, home.links()[1].ID)
	testkit.Equal(t, "derivations", derivations, 1)
}
