package e2e

import (
	"database/sql"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/host"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

const ciJobsAtOnce = 5

// The manual's jobs outnumber the slots of their link. Each gets its own reply, and leaves nothing behind.
func TestCIRecipe(t *testing.T) {
	r := newJobLinkRig(t, ciJobsAtOnce)
	startEchoWorker(r.studio)
	jobs := envInt(t, "MBX_TEST_CI_JOBS", ciJobsAtOnce+2)
	var running errgroup.Group
	running.SetLimit(2 * ciJobsAtOnce)
	for id := range jobs {
		report := fmt.Sprintf("the report of job %d.", id)
		var progress strings.Builder
		cmd := ciStep(t, manualRecipe(t), r.link, id, report)
		cmd.Stderr = &progress
		running.Go(func() error {
			out, err := cmd.Output()
			leftCleanly := strings.Contains(progress.String(), " has left") && !strings.Contains(progress.String(), "warning")
			if err != nil || string(out) != report || !leftCleanly {
				return fmt.Errorf("job %d: got %v, %q and\n%s\nwant only its answer, and a clean departure", id, err, out, &progress)
			}
			return nil
		})
	}
	testkit.NoError(t, running.Wait())
	r.wantNoJobs()
	testkit.EqualSlices(t, "open mail", r.studio.column[string](unackedSubjects), nil)
	wantHealthy(r.studio)
	wantAckedAnswers(r.studio, jobs)
}

// The jobs in the manuals of 0.11.0 and 0.12.0 get their replies, and leave nothing behind on any member.
func TestCIRecipesForGroupLinks(t *testing.T) {
	t.Parallel()
	for _, introducer := range []string{"studio", "desk"} { // the worker is on studio
		t.Run("a link from "+introducer, func(t *testing.T) {
			t.Parallel()
			g := newCIGroup(t, introducer)
			g.members["sleeper"].daemon.Stop()
			jobs := envInt(t, "MBX_TEST_CI_JOBS", 3)
			for first := 0; first < jobs; first += wire.MaxLinkUses {
				g.runJobs(first, min(jobs-first, wire.MaxLinkUses))
			}
			t.Logf("lists that the offline member has not answered: %v",
				g.introducer.column[int]("SELECT max(coalesce(e.value ->> 'unanswered', 0)) FROM facts f, json_each(f.value, '$.members') e WHERE f.name = 'groups'"))
			g.members["sleeper"].start("--no-lan")
			g.wantClean(jobs)
		})
	}
}

func TestSendBeforeTheMemberListArrives(t *testing.T) {
	t.Parallel()
	home, job := newHome(t, "home"), newHome(t, "job")
	home.run("relay", "set", serve(t, t.TempDir()).url)
	job.run("join", home.run("pair", "--group"))
	send := func(args ...string) commandResult {
		return runToEnd(t, job.command(append([]string{"send", "role:review", "--subject", "s", "--body", "b"}, args...)...))
	}
	send("owner@studio", "--wait-sent", "--timeout", "1s").want(t, cmdutil.CodeTimeout, "nothing was sent")
	send().want(t, cmdutil.CodeRefused, "no member list has arrived from home yet; add --wait-sent")
	send("--wait-reply").want(t, cmdutil.CodeRefused, "nothing was sent")
	send("owner@studio").want(t, cmdutil.CodeNotFound, "no member list has arrived from home")
	testkit.Equal(t, "stored messages", job.column[int]("SELECT count(*) FROM messages")[0], 0)

	leave := launch(t, job.command("leave", "--yes"))
	leave.WaitForText("waiting for the reply to a pairing request", 1)
	home.start("--no-lan")
	leave.WaitForText("has ended, and the name is free", 1)
	testkit.WaitUntil(t, "the introducer has removed the job", func() bool {
		return home.column[int]("SELECT count(*) FROM audit WHERE event = 'peer.left'")[0] == 1
	})
}

// Without leave, only the command itself can send the receipt for the reply.
func TestWaitReplyWithoutADaemonSendsItsReceipt(t *testing.T) {
	t.Parallel()
	home, work := homesOnRelay(t, serve(t, t.TempDir()))
	home.daemon.Stop()
	startEchoWorker(work)
	testkit.Equal(t, "the answer", home.run("send", "reviewer@work", "--subject", "s", "--body", "text", "--wait-sent", "--wait-reply", "--raw"), "text")
	testkit.Equal(t, "queued receipts", home.column[int]("SELECT count(*) FROM receipts_out")[0], 0)
	testkit.WaitUntil(t, "the worker's host has the ack", func() bool {
		return work.column[int]("SELECT count(*) FROM confirmations WHERE state = 'acked'")[0] == 1
	})
}

func startEchoWorker(h *homeDir) {
	h.run("mailbox", "add", "reviewer")
	launch(h.t, programIn(h.t, "", "work", "--home", h.dir, "--mailbox", "reviewer", "--", "cat"))
}

// ciGroup is a group with a worker, whose hosts are 100 ms away from their relay.
type ciGroup struct {
	t          *testing.T
	introducer *homeDir
	members    map[string]*homeDir // including the introducer
}

func newCIGroup(t *testing.T, introducer string) *ciGroup {
	// Only the enrolments have no limit, because all jobs share an address here.
	relay := startRelay(t, plainProgram(t, []string{"MBX_RELAY_LIMIT_ENROL_PER_MINUTE=1000000"}, "relay", "serve", "--store-dir", t.TempDir(), "--port", "0"))
	g := &ciGroup{t: t, introducer: newHome(t, introducer)}
	g.members = map[string]*homeDir{introducer: g.introducer}
	g.introducer.run("relay", "set", "http://"+testkit.DelayingProxy(t, strings.TrimPrefix(relay.awaitServing().url, "http://")))
	g.introducer.start("--no-lan")
	link := g.introducer.run("pair", "--group", "--uses", "3")
	for _, name := range []string{"studio", "desk", "laptop", "sleeper"} {
		if name != introducer {
			g.members[name] = newHome(t, name)
			g.members[name].run("join", link)
			g.members[name].start("--no-lan")
		}
	}
	g.awaitAgreement()
	startEchoWorker(g.members["studio"])
	return g
}

// newAgedLink returns a link that the introducer takes to be an hour old, and so checks only now and then.
func (g *ciGroup) newAgedLink(uses int, flags ...string) string {
	link := g.introducer.run(append([]string{"pair", "--group", "--uses", fmt.Sprint(uses), "--ttl", "168h"}, flags...)...)
	db := testkit.Must(sql.Open("sqlite", "file:"+filepath.Join(g.introducer.dir, "host.db")+"?_pragma=busy_timeout(10000)"))
	defer db.Close()
	const fact, saved = " WHERE name = 'pairings with terms'", "(value ->> '$.offers[#-1].saved')"
	testkit.Must(db.Exec(`UPDATE facts SET value = replace(value, '"saved":' || `+saved+`, '"saved":' || (`+saved+` - ?))`+fact, time.Hour.Milliseconds()))
	age := time.Since(time.UnixMilli(g.introducer.column[int64]("SELECT " + saved + " FROM facts" + fact)[0]))
	testkit.Equal(g.t, "the link is aged", age >= time.Hour, true)
	return strings.TrimSpace(link)
}

var ciRecipe = regexp.MustCompile("(?s)### Send from a CI job.*?```sh\n(.*?)```")

// manualRecipe returns the manual's script for a CI job.
func manualRecipe(t *testing.T) string {
	recipe := ciRecipe.FindStringSubmatch(readFile(t, "../../../../docs/hosts/mail.md"))
	if recipe == nil {
		t.Fatal("docs/hosts/mail.md has no script for a CI job")
	}
	return recipe[1]
}

// groupRecipe is the script in the manual of 0.12.0.
const groupRecipe = `MBX_LINK=$LINK exec agentmbx send reviewer@studio --join --name "job-$JOB_ID" \
  --subject "Please review" --body-file report.txt --wait-reply --raw --timeout 30m
`

// joinAndLeaveRecipe is the script in the manual of 0.11.0.
const joinAndLeaveRecipe = `MBX_HOME=$(mktemp -d) && export MBX_HOME || exit 1
trap 'agentmbx leave --yes' EXIT
trap 'exit 1' INT TERM
agentmbx join "$LINK" --name "job-$JOB_ID" &&
  agentmbx send reviewer@studio --subject "Please review" --body-file report.txt --wait-sent --wait-reply --timeout 30m
`

// ciStep returns a command that runs a recipe in a new folder, which is also its TMPDIR.
func ciStep(t *testing.T, recipe, link string, id int, report string) *exec.Cmd {
	dir, bin := t.TempDir(), t.TempDir()
	testkit.NoError(t, os.Symlink(testkit.Program(t), filepath.Join(bin, "agentmbx")))
	writeFile(t, filepath.Join(dir, "report.txt"), report)
	cmd := exec.CommandContext(t.Context(), "sh", "-c", recipe)
	cmd.Dir, cmd.Env = dir, append(os.Environ(), "PATH="+bin+":"+os.Getenv("PATH"), "TMPDIR="+dir, "LINK="+link, fmt.Sprint("JOB_ID=", id))
	return cmd
}

// runJobs runs n jobs with one link. Every third uses the recipe of 0.11.0.
func (g *ciGroup) runJobs(first, n int) {
	t, link := g.t, g.newAgedLink(n)
	var jobs errgroup.Group
	jobs.SetLimit(ciJobsAtOnce)
	for id := first; id < first+n; id++ {
		recipe, farewell := groupRecipe, fmt.Sprintf("job-%d has left", id)
		if id%3 == 2 {
			recipe, farewell = joinAndLeaveRecipe, "the name is free"
		}
		report := fmt.Sprintf("the report of job %d.", id)
		cmd := ciStep(t, recipe, link, id, report)
		jobs.Go(func() error {
			out, err := cmd.CombinedOutput()
			text := string(out)
			leftCleanly := strings.Contains(text, farewell) && !strings.Contains(text, "not notified")
			if err != nil || strings.Count(text, "the report of job") != 1 || !strings.Contains(text, report) || !leftCleanly {
				return fmt.Errorf("job %d: got %v and\n%s\nwant its answer once, and a clean departure", id, err, text)
			}
			return nil
		})
	}
	testkit.NoError(t, jobs.Wait())
}

// awaitAgreement waits until the members are each other's only peers, and have confirmed the list.
func (g *ciGroup) awaitAgreement() {
	for name, h := range g.members {
		testkit.WaitUntil(g.t, name+" has only the members as peers", func() bool {
			return h.column[bool]("SELECT count(*) = ? AND NOT max(name GLOB 'job-*') FROM peers HAVING count(*) > 0 UNION ALL SELECT false", len(g.members)-1)[0]
		})
	}
	testkit.WaitUntil(g.t, "the members have confirmed the list", func() bool {
		return !strings.Contains(runToEnd(g.t, g.introducer.command("doctor")).out, "not confirmed yet")
	})
}

const unackedSubjects = "SELECT m.subject FROM deliveries d JOIN messages m ON m.id = d.msg WHERE d.state <> 'acked'"

func (g *ciGroup) wantClean(jobs int) {
	t := g.t
	g.awaitAgreement()
	joined := fmt.Sprintf("Pairing link: %d joined, 0 refused", len(g.members)-1+jobs)
	testkit.WaitUntil(t, "the alert about the last job", func() bool { return len(g.introducer.column[string](unackedSubjects+" AND m.subject = ?", joined)) > 0 })
	for name, h := range g.members {
		var want []string
		if h == g.introducer {
			want = []string{joined}
		}
		testkit.EqualSlices(t, "open mail at "+name, h.column[string](unackedSubjects), want)
		wantHealthy(h)
	}
	wantAckedAnswers(g.members["studio"], jobs)
}

func wantHealthy(h *homeDir) {
	h.t.Helper()
	for _, c := range decode[host.Diagnosis](h.t, runToEnd(h.t, h.command("doctor", "--json"))).Checks {
		if c.Level == host.LevelWarn || c.Level == host.LevelFail {
			h.t.Errorf("doctor at %s: %+v", h.name, c)
		}
	}
}

func wantAckedAnswers(studio *homeDir, jobs int) {
	t := studio.t
	t.Helper()
	testkit.Equal(t, "answers", studio.column[int]("SELECT count(*) FROM messages WHERE origin = '' AND kind = 'reply'")[0], jobs)
	testkit.Equal(t, "acked answers", studio.column[int]("SELECT count(*) FROM confirmations WHERE state = 'acked'")[0], jobs)
}
