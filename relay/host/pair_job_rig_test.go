package host

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

const (
	offersPath = "/v2/relay/pairing/offers"
	jobLife    = time.Hour
)

// testJob is a job, as `send --join` runs it. It knows the relay only from its link.
type testJob struct {
	*testHost
	use      *JobJoin
	deadline time.Time
}

// newJobHome returns a host on a private relay, and a link of that host for n jobs at once.
func newJobHome(t *testing.T, n int) (home *testHost, link wire.Link) {
	w := newApprovalWorld(t)
	home = w.host("home")
	w.relay.approve(home)
	testkit.NoError(t, home.AddMailbox(t.Context(), "reviewer", nil))
	return home, home.jobLink(n, w.relay.jobInvite(relay.MaxInviteLife))
}

func (r *testRelay) jobInvite(life time.Duration) *wire.Invite {
	_, token, err := r.Relay.CreateJobInvite(r.w.t.Context(), life, approver)
	testkit.NoError(r.w.t, err)
	return new(testkit.Must(wire.ParseInvite(token)))
}

// sweep runs the sweep of a relay that has been up until now.
func (r *testRelay) sweep() relay.SweepResult {
	r.w.t.Helper()
	testkit.NoError(r.w.t, r.Relay.WriteHeartbeat(r.w.t.Context()))
	result, err := r.Relay.Sweep(r.w.t.Context())
	testkit.NoError(r.w.t, err)
	return result
}

// inSlot makes the relay report these requests, one at a time, in the slot with an index.
func (r *testRelay) inSlot(index int, requests ...wire.PairRequest) {
	r.editSlots(func(slots []wire.PairSlot) (edited []wire.PairSlot) {
		for _, q := range requests {
			slot := slots[index]
			slot.Request = q
			edited = append(edited, slot)
		}
		return edited
	})
}

// editSlots changes the relay's responses to offers.
func (r *testRelay) editSlots(edit func([]wire.PairSlot) []wire.PairSlot) {
	r.on(http.MethodPost, offersPath, altering(func(body []byte) []byte {
		var response struct {
			Slots []wire.PairSlot `json:"slots"`
		}
		if err := wire.Decode(body, &response); err != nil || len(response.Slots) == 0 {
			r.w.t.Errorf("got the response %s, %v; want slots", body, err)
			return body
		}
		response.Slots = edit(response.Slots)
		return testkit.Must(wire.Marshal(response))
	}))
}

func jobLinkOptions(n int, invite *wire.Invite) LinkOptions {
	return LinkOptions{Life: wire.MaxJobLinkLife, Jobs: n, Invite: wire.Link{Invite: invite}}
}

// jobLink creates a job link and passes it through its text form. invite may be nil.
func (h *testHost) jobLink(n int, invite *wire.Invite) wire.Link {
	h.w.t.Helper()
	l, err := h.NewPairLink(h.w.t.Context(), jobLinkOptions(n, invite))
	testkit.NoError(h.w.t, err)
	return testkit.Must(wire.ParseLink(testkit.Must(l.Text())))
}

func (h *testHost) keyOf(link wire.Link) wire.LinkKey { return h.pairLinkOf(link.Host).LinkKey }

func (h *testHost) LinkID(link wire.Link) string { return h.pairLinkOf(link.Host).ID() }

func (h *testHost) links() []LinkInfo { return testkit.Must(h.Links(h.w.t.Context())) }

// tickTwice runs two ticks, a second apart. If the first learns that a job has ended, the second unpairs it.
func (h *testHost) tickTwice() {
	for range 2 {
		h.w.clock.Advance(time.Second)
		h.tick()
	}
}

// wantQuiet checks that nothing asks for the owner's attention.
func (h *testHost) wantQuiet() {
	t := h.w.t
	t.Helper()
	testkit.EqualSlices(t, "open alerts", h.openAlerts(), nil)
	testkit.Equal(t, "alerts of this host", h.count("messages WHERE origin = '' AND kind = 'alert'"), 0)
	testkit.Equal(t, "quarantined", h.count("quarantine"), 0)
	isProblem := func(c Check) bool { return c.Level == LevelWarn || c.Level == LevelFail }
	for _, c := range h.doctorOnline().Checks {
		if isProblem(c) && c.Name != "daemon" { // ticks take the daemon's place
			t.Errorf("doctor reports %+v", c)
		}
	}
}

// wantRefusal checks the reason for the newest refusal in the audit log.
func (h *testHost) wantRefusal(reason string) {
	h.w.t.Helper()
	testkit.Contains(h.w.t, "the refusal", h.queryValue[string]("SELECT detail FROM audit WHERE event = 'peer.refused' ORDER BY id DESC LIMIT 1"), reason)
}

// newJob returns a job that has not contacted the relay yet.
func (w *world) newJob(link wire.Link, life time.Duration) *testJob {
	w.t.Helper()
	return w.newJobVia(nil, link, life)
}

func (w *world) newJobVia(transport http.RoundTripper, link wire.Link, life time.Duration) *testJob {
	w.t.Helper()
	j := &testJob{testHost: &testHost{w: w}, deadline: w.clock.Now().Add(life)}
	j.opts = Options{Home: filepath.Join(w.t.TempDir(), "job"), Temporary: true, Now: w.clock.Now, Transport: transport}
	testkit.NoError(w.t, os.Mkdir(j.opts.Home, 0o700))
	testkit.NoError(w.t, InitJob(w.t.Context(), j.opts))
	j.open()
	w.t.Cleanup(j.exit)
	use, err := j.JoinAsJob(link, j.deadline)
	testkit.NoError(w.t, err)
	j.use = use
	return j
}

// exit closes the home, and keeps its files.
func (j *testJob) exit() {
	if j.use != nil {
		j.use = nil
		testkit.NoError(j.w.t, j.Close())
	}
}

func (j *testJob) advance() (confirmed bool) {
	j.w.t.Helper()
	confirmed, err := j.use.Advance(j.w.t.Context())
	testkit.NoError(j.w.t, err)
	return confirmed
}

func (j *testJob) wantAdvanceError(want error, text string) {
	j.w.t.Helper()
	_, err := j.use.Advance(j.w.t.Context())
	testkit.ErrorIs(j.w.t, "the job's error", err, want)
	testkit.Contains(j.w.t, "the job's error", fmt.Sprint(err), text)
}

// request returns what the job sends to the link's host.
func (j *testJob) request() wire.PairRequest { return j.use.key.JobRequest(j.Key(), j.deadline) }

// admit returns a new job that is paired with h.
func (h *testHost) admit(link wire.Link) *testJob {
	h.w.t.Helper()
	j := h.w.newJob(link, jobLife)
	testkit.Equal(h.w.t, "confirmed before the host has run", j.advance(), false)
	h.tick()
	testkit.Equal(h.w.t, "confirmed", j.advance(), true)
	return j
}

// submit sends a task to the reviewer of home, and returns its ID once the relay has accepted it.
func (j *testJob) submit(home *testHost) string {
	j.w.t.Helper()
	id := j.send(home, "task")
	testkit.Equal(j.w.t, "accepted", j.tick().Relay.Accepted, 1)
	return id
}

// replyTo sends the reviewer's final reply to a task.
func (h *testHost) replyTo(task string) Sent {
	h.w.t.Helper()
	sent, err := h.Agent("reviewer").Reply(h.w.t.Context(), task, Draft{Body: "done"}, true)
	testkit.NoError(h.w.t, err)
	return sent
}

// finish has the job get a reply to a task, and leave.
func (j *testJob) finish(home *testHost) {
	j.w.t.Helper()
	task := j.submit(home)
	home.tick()
	reply := home.replyTo(task)
	home.tick()
	j.tick()
	testkit.Equal(j.w.t, "copies of the reply", j.copiesOf(reply.ID), 1)
	j.wantLeave(false, EnrolmentEnded)
	home.tickTwice()
}

// wantJobs checks that h has exactly these peers.
func (h *testHost) wantJobs(jobs ...*testJob) {
	h.w.t.Helper()
	var hosts []*testHost
	for _, j := range jobs {
		hosts = append(hosts, j.testHost)
	}
	h.wantPeers(hosts...)
}

func newHostKey() wire.PublicKey { return testkit.Must(wire.GenerateKey()).Public() }

func (h *testHost) doctorOnline() Diagnosis { return DoctorOnline(h.w.t.Context(), h.opts) }
