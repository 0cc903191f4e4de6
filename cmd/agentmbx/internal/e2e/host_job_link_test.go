package e2e

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/host"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// jobLinkRig is a jobRig on a private relay, whose link is a job link.
type jobLinkRig struct {
	*jobRig
	invite string // as invites create --jobs has printed it
}

func newJobLinkRig(t *testing.T, slots int) jobLinkRig {
	t.Parallel()
	r := jobLinkRig{jobRig: &jobRig{t: t, store: t.TempDir(), studio: newHome(t, "studio"), tmp: t.TempDir()}}
	r.relay = serve(t, r.store, "MBX_RELAY_AUTHORITY=approval")
	r.studio.run("relay", "set", r.relay.url, "--invite", r.admin("invites create"))
	r.studio.start("--no-lan")
	r.worker = r.studio.startWork(echoOrHang)
	r.invite = r.admin("invites create --jobs")
	r.link = newJobLink(r.studio, r.invite, slots)
	return r
}

// newJobLink makes a link as the manual does.
func newJobLink(h *homeDir, invite string, slots int) string {
	h.t.Helper()
	cmd := h.command("pair", "--jobs", fmt.Sprint(slots), "--invite", "-")
	cmd.Stdin = strings.NewReader(invite)
	got := runToEnd(h.t, cmd)
	got.want(h.t, 0, "Store the link as a secret")
	return strings.TrimSpace(got.out)
}

// onlyLink returns the one link that h lists.
func onlyLink(h *homeDir) host.LinkInfo {
	h.t.Helper()
	links := decode[struct{ Links []host.LinkInfo }](h.t, runToEnd(h.t, h.command("pair", "--list", "--json"))).Links
	if len(links) != 1 {
		h.t.Fatalf("got the links %+v; want one", links)
	}
	return links[0]
}

func jobsOfLink(h *homeDir) []string { return onlyLink(h).Jobs }

var joiningLine = regexp.MustCompile(`joining studio as (\S+)\n`)

// jobName waits until a job has printed its name.
func jobName(job *testkit.Process) string { return job.WaitForMatch(joiningLine)[1] }

// wantNoJobs checks that no job is paired or enrolled, and that all have deleted their homes.
func (r jobLinkRig) wantNoJobs() {
	r.t.Helper()
	r.wantNoTrace()
	r.wantNotListed("hosts list", wire.JobPrefix)
	r.wantNotListed("hosts pending", wire.JobPrefix)
}

// wantNoAttempt checks that no job has ever reached the relay or studio.
func (r jobLinkRig) wantNoAttempt() {
	r.t.Helper()
	r.wantNoJobs()
	r.wantNotListed("log", wire.JobPrefix)
	testkit.EqualSlices(r.t, "events of peers", r.studio.column[string]("SELECT event FROM audit WHERE event GLOB 'peer.*'"), nil)
}

// wantSlotFree checks that a further job gets its reply.
func (r jobLinkRig) wantSlotFree() {
	r.t.Helper()
	runToEnd(r.t, r.job("the next", "--wait-reply", "--raw", "--timeout", testkit.Timeout.String())).want(r.t, 0, "the next")
	r.wantNoJobs()
}

// startHangingJob starts a job, and waits until its task runs.
func (r jobLinkRig) startHangingJob(flags ...string) *process {
	r.t.Helper()
	before := strings.Count(r.worker.Output.String(), "hanging")
	job := launch(r.t, r.job("hang", append(flags, "--wait-reply")...))
	r.worker.WaitForText("hanging", before+1)
	return job
}

// wantSecretHidden checks that text has no part of the link's secret.
func (r jobLinkRig) wantSecretHidden(text string) {
	r.t.Helper()
	testkit.Equal(r.t, "the output quotes the link", strings.Contains(text, r.link[10:40]), false)
}

//test:realclock
func TestExitCodesOfTheCIRecipe(t *testing.T) {
	r := newJobLinkRig(t, 1)
	r.studio.run("mailbox", "add", "reviewer")
	const script = `task=$(cat); if [ "$task" = fail ]; then exit 7; fi; printf %s "$task" | { ` + echoOrHang + `; }`
	launch(t, program(t, "work", "--home", r.studio.dir, "--mailbox", "reviewer", "--", "sh", "-c", script))
	run := func(report string, oldAndNew ...string) commandResult {
		return runToEnd(t, ciStep(t, strings.NewReplacer(oldAndNew...).Replace(manualRecipe(t)), r.link, 0, report))
	}
	answered := run("text")
	answered.want(t, 0, " has left")
	testkit.Equal(t, "standard output", answered.out, "text")
	run("fail").want(t, cmdutil.CodeFailed, "the task failed at reviewer@studio: see its reply on standard output")
	run(strings.Repeat("x", 256<<10+1)).want(t, cmdutil.CodeUsage, "the body is over")
	run("text", "@studio", "@laptop").want(t, cmdutil.CodeNotFound, "a job can mail only studio, which made its link, and not laptop")
	run("hang", "30m", "20s").want(t, cmdutil.CodeTimeout, "no reply arrived within 20s")
	r.wantStoppedTasks(1)
	r.admin("invites revoke --reason test --yes " + r.invite)
	run("text").want(t, cmdutil.CodeRefused, "the invite is revoked: ask the relay's operator for a new invite for jobs, run agentmbx pair --jobs 1 --invite INVITE on studio")
	r.wantNoJobs()
}

func TestDeadlineOfAJobFollowsItsTimeout(t *testing.T) {
	r := newJobLinkRig(t, 1)
	for _, tt := range []struct {
		flags        []string
		least, limit time.Duration
	}{
		{nil, time.Hour, time.Hour + 2*time.Minute},
		{[]string{"--timeout", "30m"}, 30 * time.Minute, 32 * time.Minute},
		{[]string{"--timeout", "24h"}, 24 * time.Hour, 24 * time.Hour},
	} {
		began := time.Now().Truncate(time.Millisecond)
		job := r.startHangingJob(tt.flags...)
		peers := decode[struct{ Peers []host.Peer }](t, runToEnd(t, r.studio.command("peers", "--json"))).Peers
		testkit.Equal(t, "peers", len(peers), 1)
		if got := peers[0].Deadline; got.Before(began.Add(tt.least)) || got.After(time.Now().Add(tt.limit)) {
			t.Errorf("%q: got a deadline after %s; want %s to %s", tt.flags, got.Sub(began), tt.least, tt.limit)
		}
		wantSubstrings(t, r.studio.run("peers"), "a job, until ")
		wantSubstrings(t, r.studio.run("pair", "--list"), "1 of 1 job running")
		wantCancelled(job)
		r.wantNoJobs()
	}
}

func TestKilledJobLeavesNoSecretOfItsLink(t *testing.T) {
	r := newJobLinkRig(t, 1)
	r.startHangingJob().Kill()
	link := testkit.Must(wire.ParseLink(r.link))
	// The link's key, as a home would store it.
	secrets := r.studio.column[string]("SELECT t.value FROM facts f, json_tree(f.value) t WHERE f.name = 'job links' AND t.key = 'key'")
	testkit.Equal(t, "keys of the link", len(secrets), 1)
	secrets = append(secrets, r.link, link.Invite.Token(), link.Host.Token())

	var files []string
	testkit.NoError(t, filepath.WalkDir(r.tmp, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.Type().IsRegular() {
			return err
		}
		files = append(files, entry.Name())
		content := readFile(t, path)
		for i, secret := range secrets {
			if strings.Contains(content, secret) {
				t.Errorf("%s has secret %d", entry.Name(), i)
			}
		}
		return nil
	}))
	testkit.Contains(t, "the files of the job", strings.Join(files, " "), "host.db")
}

func TestJobLinkUsageErrorsChangeNothing(t *testing.T) {
	r := newJobLinkRig(t, 1)
	runToEnd(t, r.job("text", "--name", "job-1")).want(t, cmdutil.CodeUsage, "omit --name")
	runToEnd(t, r.job("text", "--timeout", "24h1s")).want(t, cmdutil.CodeUsage, "--timeout is 24h1s: with a job link, the limit is 24h")
	runToEnd(t, r.job("text", "--timeout", "0")).want(t, cmdutil.CodeUsage, "--timeout")

	fresh, laptop := filepath.Join(t.TempDir(), "fresh"), newHome(t, "laptop")
	for _, dir := range []string{fresh, laptop.dir} {
		got := runProgram(t, nil, "join", r.link, "--name", "renamed", "--home", dir)
		got.want(t, cmdutil.CodeUsage, "this link is only for CI jobs")
		r.wantSecretHidden(got.errw)
	}
	_, err := os.Stat(fresh)
	testkit.ErrorIs(t, "the new home", err, fs.ErrNotExist)
	testkit.Equal(t, "the other home is renamed", strings.Contains(laptop.run("status"), "renamed"), false)
	r.wantNotListed("hosts pending", "renamed")
	r.wantNoAttempt()
}

func TestJobLinkAsUsersSaveIt(t *testing.T) {
	r := newJobLinkRig(t, 1)
	link := r.link
	for name, text := range map[string]string{
		"with a byte order mark and CRLF": "\ufeff" + link + "\r\n",
		"in quotes and spaces":            ` "` + link + `" `,
		"wrapped":                         link[:76] + "\r\n" + link[76:],
		"as an assignment":                "MBX_LINK=" + link,
		"the output of pair --json":       r.studio.run("pair", "--jobs", "1", "--invite", r.invite, "--json"),
	} {
		r.link = text
		if got := runToEnd(t, r.job("text", "--wait-reply", "--raw")); got.code != 0 || got.out != "text" {
			t.Errorf("%s: got %+v; want the reply", name, got)
		}
	}
	r.link = link[:len(link)-1]
	cut := runToEnd(t, r.job("text"))
	cut.want(t, cmdutil.CodeUsage, "MBX_LINK: the link is incomplete")
	r.wantSecretHidden(cut.errw)
	r.link = r.invite
	runToEnd(t, r.job("text")).want(t, cmdutil.CodeUsage, "add it to a link with agentmbx pair --jobs 5 --invite INVITE")
	r.wantNoJobs()
}

//test:realclock
func TestCancelledJobLinkAdmitsNoFurtherJob(t *testing.T) {
	r := newJobLinkRig(t, 2)
	running, id := r.startHangingJob(), onlyLink(r.studio).ID
	other := newJobLink(r.studio, r.invite, 1)
	cancelled := runToEnd(t, r.studio.command("pair", "--cancel", id, "--json"))
	cancelled.want(t, 0, "These jobs stay paired until they end")
	testkit.EqualSlices(t, "its jobs", decode[struct{ Jobs []string }](t, cancelled).Jobs, []string{jobName(running.Process)})

	runToEnd(t, r.job("text", "--timeout", "20s")).want(t, cmdutil.CodeRefused, "cancelled")
	wantCancelled(running)
	r.wantStoppedTasks(1)
	r.link = other
	r.wantSlotFree()
}
