package compat

import (
	"net"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// A jobPipeline is a private relay at a fixed address, and a host there that has made a job link.
type jobPipeline struct {
	*sandbox     // the operator's
	relay        server
	studio       host
	invite, link string
}

// newPrivateRelay returns a pipeline without a link.
func newPrivateRelay(t *testing.T, b build) *jobPipeline {
	p := &jobPipeline{sandbox: newSandbox(t, b).with("MBX_RELAY_AUTHORITY=approval"), studio: newHost(t, current, "studio")}
	p.relay.addr = "127.0.0.1:" + testkit.ReservePort(t).String()
	p.serve(b)
	p.studio.run("relay set", p.relay.url(), "--invite", p.run("relay admin invites create"))
	return p
}

func newJobPipeline(t *testing.T) *jobPipeline {
	p := newPrivateRelay(t, current)
	p.invite = strings.TrimSpace(p.run("relay admin invites create --jobs"))
	p.link = p.studio.run("pair --jobs 2 --invite", p.invite)
	return p
}

// serve replaces the relay with one of another build, on the same store and at the same address.
func (p *jobPipeline) serve(b build) {
	if p.relay.stop != nil {
		p.relay.stop()
	}
	_, port, err := net.SplitHostPort(p.relay.addr)
	check(p.t, err)
	p.binary = b.binary
	p.relay = p.startRelay("--port", port)
}

// job returns a sandbox for `send --join`, and that command.
func (p *jobPipeline) job(b build) (*sandbox, string) {
	s := newSandbox(p.t, b)
	return s.with("MBX_LINK="+p.link, "TMPDIR="+s.dir), "send studio-agent@studio --join --subject task --body text --timeout 5m"
}

// wantJobAdmitted runs a job, and waits until it has left again.
func (p *jobPipeline) wantJobAdmitted() {
	p.t.Helper()
	before := len(listAt(p.studio.json("inbox", p.studio.mailbox), "messages"))
	daemon := p.studio.startDaemon()
	defer daemon.stop()
	job, send := p.job(current)
	job.run(send)
	awaitPeers(p.studio, func() {}, "")
	if got := listAt(p.studio.json("inbox", p.studio.mailbox), "messages"); len(got) != before+1 {
		p.t.Errorf("got the messages %v; want %d", got, before+1)
	}
}

func (p *jobPipeline) wantOnlyStudioEnrolled() {
	p.t.Helper()
	if got := p.json("relay admin hosts list"); len(listAt(got, "items")) != 1 {
		p.t.Errorf("got the hosts %v; want only studio", got)
	}
}

// wantFailure runs a command that must exit with code and print text.
func (s *sandbox) wantFailure(code int, text, line string, args ...string) {
	s.t.Helper()
	cmd := s.command(line, args...)
	out, err := cmd.CombinedOutput()
	if cmd.ProcessState.ExitCode() != code || !strings.Contains(string(out), text) {
		s.t.Errorf("%s: got %v and\n%s\nwant exit code %d and %q", line, err, out, code, text)
	}
}

func TestJobLinksRequireANewRelay(t *testing.T) {
	t.Parallel()
	p := newPrivateRelay(t, release)
	p.studio.wantFailure(3, "job links require agentmbx 0.13.0", "pair --jobs 5")
	for _, flags := range []string{"", "--dry-run", "--expires 7d"} {
		p.using(current).wantFailure(2, "upgrade the relay from 0.12.0 to 0.13.0", "relay admin invites create --jobs "+flags)
	}
	if got := listAt(p.studio.json("pair --list"), "links"); len(got) > 0 {
		t.Errorf("got the links %v; want none", got)
	}
	if got := listAt(p.json("relay admin invites list"), "items"); len(got) != 1 {
		t.Errorf("got the invites %v; want only studio's", got)
	}
}

// The release cannot parse the terms of a job link.
func TestReleaseRefusesAJobLink(t *testing.T) {
	t.Parallel()
	p := newJobPipeline(t)
	job, send := p.job(release)
	job.wantFailure(2, "the link is incomplete or was changed", send)
	job.wantFailure(2, "the link is incomplete or was changed", "join --name old", p.link)
	p.wantOnlyStudioEnrolled()
	if got := listAt(p.json("relay admin hosts pending"), "items"); len(got) > 0 {
		t.Errorf("got the pending hosts %v; want none", got)
	}
}

// The release takes an invite for jobs to be spent.
func TestJobLinkSurvivesARollbackOfTheRelay(t *testing.T) {
	t.Parallel()
	p := newJobPipeline(t)
	p.wantJobAdmitted()

	p.serve(release)
	syncHosts(p.studio)
	newHost(t, release, "guest").wantFailure(3, "the invite is spent", "relay set", p.relay.url(), "--invite", p.invite)
	job, send := p.job(current)
	job.wantFailure(3, "0.13.0", send)
	p.studio.wantFailure(5, "the relay is older than 0.13.0", "doctor")
	p.wantOnlyStudioEnrolled()
	p.run("relay admin invites create") // prunes the invites that have ended
	p.run("relay admin jobs run sweep")

	p.serve(current)
	p.wantJobAdmitted()
}

func TestJobLinkSurvivesARollbackOfItsHost(t *testing.T) {
	t.Parallel()
	p := newJobPipeline(t)
	p.wantJobAdmitted()

	rolledBack := host{p.studio.using(release), p.studio.name, p.studio.mailbox}
	rolledBack.run("pair --relay") // replaces the host's slots at the relay
	syncHosts(rolledBack)
	if got := rolledBack.json("pair --cancel"); textAt(got, "links") != "1" {
		t.Errorf("the release cancelled %v; want only its own link", got)
	}
	syncHosts(rolledBack)
	p.wantJobAdmitted()
}

func TestDoctorFailsWhileTheReleasesDaemonIgnoresAJobLink(t *testing.T) {
	t.Parallel()
	p := newJobPipeline(t)
	daemon := p.studio.using(release).startDaemon()
	defer daemon.stop()
	p.studio.wantFailure(5, "it admits no job", "doctor")
}
