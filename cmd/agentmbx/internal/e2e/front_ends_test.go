package e2e

import (
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Each admin job shows the same facts and stores the same result, whether a command does it or
// the operator does it by keyboard in the TUI. The rows run in order, and each also runs alone.
func TestFrontEndsAgree(t *testing.T) {
	t.Parallel()
	w := newTwinRelays(t)
	w.enrol(t, "studio", "laptop", "old-name", "inbox", "suspect", "to-hold", "looping", "to-release", "spammer", "to-discard", "denied", "denied-twice",
		"noisy", "noisy-1", "noisy-2", "retired", "retired-1", "retired-2", "first-key", "stolen", "victim", "idle-1", "idle-2", "idle-with-mail", "away")
	w.apply(t, "welcome-1", "welcome-2", "stranger", "waiting")
	w.rotate(t, "old-name", "new-name")
	w.rotate(t, "first-key", "second-key")
	queued, held := w.send(t, "studio", "laptop", 1)[0], w.hold(t, w.send(t, "suspect", "inbox", 1))[0]
	toHold := w.send(t, "studio", "to-hold", 2)
	toRelease, toDiscard := w.hold(t, w.send(t, "looping", "to-release", 2)), w.hold(t, w.send(t, "spammer", "to-discard", 2))
	w.send(t, "stolen", "victim", 2)
	w.send(t, "studio", "idle-with-mail", 1)
	w.deny(t, "denied", "")
	w.deny(t, "denied-twice", "")
	w.deny(t, "denied-twice", "ci-runner")
	for _, r := range w.both() {
		_, err := r.api.SetQuota(t.Context(), admin.SetQuotaAction{Quota: relay.Quota{Items: 20},
			QuotaAction: admin.QuotaAction{Action: byFixture, QuotaSubject: relay.QuotaSubject{Host: w.hosts["laptop"].Pub()}}})
		testkit.NoError(t, err)
	}
	manifest := w.tui.run(t, "backup", "")
	manifest.want(t, 0, "verified")

	fp, key := w.fingerprint, func(name string) string { return w.hosts[name].Pub().String() }
	const hostLoaded = "Accepts mail from"
	findHost := func(text string) sharedJob {
		return describingJob{command: "admin hosts show " + text, keys: keystrokes{{"", ":" + text + "\r"}}, facts: everyLine, about: fp("new-name")}
	}
	newURL := "https://" + testkit.RefusingAddr(t)

	for _, tt := range []struct {
		name string
		job  sharedJob
	}{
		{"host details", describingJob{command: "admin hosts show laptop", keys: keystrokes{{"", ":laptop\r"}}, facts: everyLine, about: key("laptop")}},
		{"blocked host details", describingJob{command: "admin hosts show denied", keys: keystrokes{{"", ":denied\r"}}, facts: everyLine, about: "until it is removed"}},
		{"alert details", describingJob{command: "admin alerts show unconfirmed", keys: keystrokes{{"", ":alerts\r"}, {"TRIED", ""}, {"disk-low", "\r"}},
			facts: withoutLabel("text"), about: "free some space"}},
		{"item details", describingJob{command: "admin items show" + w.tui.itemArgs(t, queued), keys: keystrokes{{"", ":laptop\r"}, {hostLoaded, "\r"}, {queued, "\r"}},
			facts: everyLine, about: queued}},
		{"held item details", describingJob{command: "admin items show" + w.tui.itemArgs(t, held), keys: keystrokes{{"", ":quarantine from:suspect\r"}, {held, "\r"}},
			facts: everyLine, about: "by fixture"}},
		{"trace", describingJob{command: "admin trace " + queued, keys: keystrokes{{"", ":" + queued + "\r"}}, facts: everyLine, about: fp("laptop")}},
		{"status", describingJob{command: "status", keys: keystrokes{{"", "o"}}, facts: withoutScriptRows(everyLine), about: w.tui.url}},
		{"overview", describingJob{command: "admin overview", keys: keystrokes{{"", "o"}}, facts: withoutScriptRows(overviewStatus), about: "laptop"}},
		{"overview's queues", describingJob{command: "admin overview", facts: overviewQueues, about: "laptop"}},
		{"jobs", describingJob{command: "admin jobs", keys: keystrokes{{"", "6"}, {"[6 Jobs]", ""}}, facts: tableColumns("JOB", "SCHEDULE", "LAST", "DETAIL"), about: "0 expired"}},
		{"quotas", describingJob{command: "admin quotas", keys: keystrokes{{"", ":quotas\r"}},
			facts: tableColumns("KIND", "NAME", "FINGERPRINT", "ITEMS", "BYTES", "USED"), about: "1/20*"}},
		{"backup manifest", describingJob{printed: manifest.out, keys: keystrokes{{"", "5"}, {"no drill yet", "\r"}, {"copy the command", ""}}, facts: withoutLabel("restore with"), about: "sha256"}},
		{"quarantine row", describingJob{command: "admin quarantine --sender suspect", keys: keystrokes{{"", "4"}},
			facts: tableColumns("KIND", "HOST", "ITEM", "SENDER", "BY", "REASON"), about: held}},
		{"denials", describingJob{command: "admin deny --host denied", keys: keystrokes{{"", "3d"}, {"HOST OR CLIENT", ""}},
			facts: tableColumns("HOST", "BY", "REASON"), about: fp("denied")}},

		{"find a host by name", findHost("NEW-NAME")},
		{"find a host by fingerprint", findHost(fp("new-name"))},
		{"find a host by key", findHost(key("new-name"))},
		{"find a host by former name", findHost("old-name")},
		{"find a host by former key", findHost(key("old-name"))},

		{"hold items", changingJob{
			command: "admin items hold --reason check --yes" + w.cli.itemArgs(t, toHold...),
			keys:    keystrokes{{"", ":to-hold\r"}, {hostLoaded, "\r"}, {toHold[1], "  h"}, {"Hold 2 items?", "check\ry"}},
			says:    "held 2 of 2 items",
			stores:  []string{`\+quarantine .*` + toHold[0], `\+quarantine .*` + toHold[1], `\+log .*"op":"hold"`},
		}},
		{"release items", changingJob{
			command: "admin quarantine release --yes" + w.cli.itemArgs(t, toRelease...),
			keys:    keystrokes{{"", ":quarantine to:to-release\r"}, {toRelease[0], "  l"}, {"Release 2 items?", "y"}},
			says:    "released 2 of 2 items",
			stores:  []string{`\+item .*` + toRelease[0], `\+item .*` + toRelease[1], `\+log .*"op":"release"`},
		}},
		{"discard items", changingJob{
			command: "admin quarantine discard --reason spam --yes" + w.cli.itemArgs(t, toDiscard...),
			keys:    keystrokes{{"", ":quarantine to:to-discard\r"}, {toDiscard[0], "  x"}, {"Discard 2 items?", "spam\rdiscard\r"}},
			says:    "discarded 2 of 2 items",
			stores:  []string{`-quarantine .*` + toDiscard[0], `-quarantine .*` + toDiscard[1], `\+item .*"kind":"expired"`, `\+log .*"op":"discard"`},
		}},

		{"block a host", changingJob{
			command: "admin hosts block noisy --for 24h --reason flood --yes",
			keys:    keystrokes{{"", ":noisy\r"}, {hostLoaded, "b"}, {"Block 1 host?", "\rflood\ry"}},
			says:    "blocked noisy (" + fp("noisy") + "), until",
			stores:  []string{`\+denial .*` + fp("noisy") + `.*"until":"\+24h"`, `\+log .*"op":"block"`},
		}},
		{"block hosts with no end", changingJob{
			command: "admin hosts block - --reason flood --yes", stdin: "noisy-1\nnoisy-2\n",
			keys:   keystrokes{{"", ":hosts noisy-\r"}, {"Hosts (2) · filter", "  b"}, {"Block 2 hosts?", "\x15until unblocked\rflood\ry"}},
			says:   "blocked 2 of 2 hosts",
			stores: []string{`\+denial .*` + fp("noisy-1"), `\+denial .*` + fp("noisy-2")},
		}},
		{"deny a host as one client", changingJob{
			command: "admin deny add --host studio --client-id kiosk --for 24h --reason lost --yes",
			keys:    keystrokes{{"", "3d"}, {"HOST OR CLIENT", "a"}, {"Add to the deny list?", "studio\rkiosk\r\rlost\ry"}},
			says:    "denied studio (" + fp("studio") + ") as client kiosk, until",
			stores:  []string{`\+denial .*` + fp("studio") + `.*kiosk`, `\+log .*"op":"deny"`},
		}},
		{"unblock a host that has two denials", changingJob{
			command: "admin hosts unblock denied-twice --yes",
			keys:    keystrokes{{"", ":denied-twice\r"}, {hostLoaded, "u"}, {"Unblock 1 host?", "y"}},
			prints:  "removed denial", shows: "unblocked denied-twice",
			stores: []string{`-denial .*` + fp("denied-twice") + `","reason"`, `-denial .*ci-runner`, `\+log .*"op":"unblock"`},
		}},
		{"revoke a host", changingJob{
			command: "admin hosts revoke retired --reason sold --yes",
			keys:    keystrokes{{"", ":retired\r"}, {hostLoaded, "x"}, {"Revoke 1 host", "sold\rretired\r"}},
			says:    "revoked retired (" + fp("retired") + ")",
			stores:  []string{`\+host .*"retired".*"revoked_at":"\+0h"`, `\+log .*"op":"revoke"`},
		}},
		{"revoke hosts", changingJob{
			command: "admin hosts revoke - --reason sold --yes", stdin: "retired-1\nretired-2\n",
			keys:   keystrokes{{"", ":hosts retired-\r"}, {"Hosts (2) · filter", "  x"}, {"Revoke 2 hosts", "sold\rrevoke 2\r"}},
			says:   "revoked 2 of 2 hosts",
			stores: []string{`\+host .*"retired-1".*"revoked_at":"\+0h"`, `\+host .*"retired-2".*"revoked_at":"\+0h"`},
		}},
		{"revoke a host by former key", changingJob{
			command: "admin hosts revoke " + key("first-key") + " --reason leaked --yes",
			keys:    keystrokes{{"", ":" + key("first-key") + "\r"}, {hostLoaded, "x"}, {"Revoke 1 host", "leaked\rsecond-key\r"}},
			says:    "revoked second-key (" + fp("second-key") + ")",
			stores:  []string{`\+host .*"second-key".*"revoked_at":"\+0h"`},
		}},
		{"revoke a stolen host", changingJob{
			command: "admin hosts revoke stolen --stolen --reason theft --yes",
			keys:    keystrokes{{"", ":stolen\r"}, {hostLoaded, "X"}, {"Revoke 1 stolen host", "theft\rstolen\r"}},
			says:    "held 2 items that it sent",
			stores:  []string{`\+host .*"stolen".*"revoked_at":"\+0h"`, `\+quarantine .*"victim"`},
		}},
		{"forget hosts, and skip one that has mail", changingJob{
			command: "admin hosts forget - --reason unused --yes", stdin: "idle-1\nidle-2\nidle-with-mail\n", code: 1,
			keys:   keystrokes{{"", ":hosts idle-\r"}, {"Hosts (3) · filter", "   f"}, {"Forget 3 hosts?", "unused\ry"}},
			says:   "its queue has mail: hold and discard the items, or let them expire",
			prints: "2 of 3 hosts forgotten", shows: "forgot 2 of 3 hosts",
			stores: []string{`-host .*"idle-1"`, `-host .*"idle-2"`, `\+log .*"op":"forget"`},
		}},
		{"approve hosts", changingJob{
			command: "admin hosts approve welcome-1 welcome-2 --reason known --yes",
			keys:    keystrokes{{"", ":pending welcome\r"}, {fp("welcome-2"), "  a"}, {"Approve 2 hosts?", "known\ry"}},
			prints:  "approved welcome-2", shows: "approved 2 hosts",
			stores: []string{`\+request .*"welcome-1".*"approved"`, `\+request .*"welcome-2".*"approved"`, `\+log .*"op":"approve"`},
		}},
		{"reject a host", changingJob{
			command: "admin hosts reject stranger --reason unknown --yes",
			keys:    keystrokes{{"", ":stranger\r"}, {fp("stranger"), "x"}, {"Reject 1 host?", "unknown\ry"}},
			prints:  "rejected stranger", shows: "stranger (" + fp("stranger") + ") is rejected",
			stores: []string{`\+request .*"stranger".*"rejected"`, `\+log .*"op":"reject"`},
		}},

		{"create an invite", changingJob{
			command: "admin invites create --uses 2 --expires 3d --reason team --link",
			keys:    keystrokes{{"", ":invites\r"}, {"[Invites]", "n"}, {"Create an invite?", "2\r3d\rteam\ry"}},
			says:    "run agentmbx join and paste it",
			stores:  []string{`\+invite .*"max_uses":2`, `\+invite .*"expires_at":"\+72h"`, `\+log .*"op":"invite-create"`},
			then:    joinWithShownLink,
		}},
		{"create a token", changingJob{
			command: "admin tokens create oncall --read-only --expires 30d",
			keys:    keystrokes{{"", ":tokens\r"}, {"[Tokens]", "n"}, {"Create an admin token?", "oncall\r\r30d\ry"}},
			says:    "oncall with read-only access", shows: "agentmbx relay context add",
			stores: []string{`\+token .*"oncall".*"read_only":true.*"expires_at":"\+720h"`, `\+log .*"op":"token-create"`},
			then:   readWithShownToken,
		}},
		{"set a quota", changingJob{
			command: "admin quotas set away --items 5000 --bytes 20MiB --reason holiday --yes",
			keys:    keystrokes{{"", ":quotas\r"}, {"[Quotas]", "a"}, {"Set a quota?", "away\r\r5000\r20MiB\r\rholiday\ry"}},
			says:    "5,000 items and 20 MiB",
			stores:  []string{`\+quota .*"away".*"items":5000,"bytes":20971520`, `\+log .*"op":"set-quota"`},
		}},

		{"invalid number of uses", invalidJob{"admin invites create --uses 0", keystrokes{{"", ":invites\r"}, {"[Invites]", "n0\r\r\ry"}}}},
		{"invalid end of an invite", invalidJob{"admin invites create --expires 2y", keystrokes{{"", ":invites\r"}, {"[Invites]", "n\r2y\r\ry"}}}},
		{"invalid end of a token", invalidJob{"admin tokens create late --expires soon", keystrokes{{"", ":tokens\r"}, {"[Tokens]", "nlate\r\rsoon\ry"}}}},
		{"invalid quota", invalidJob{"admin quotas set away --items 0 --reason none --yes", keystrokes{{"", ":quotas\r"}, {"[Quotas]", "aaway\r\r0\r\r\rnone\ry"}}}},
		{"invalid end of a block", invalidJob{"admin hosts block away --until soon --reason none --yes", keystrokes{{"", ":away\r"}, {hostLoaded, "b"}, {"Block 1 host?", "\x15soon\rnone\ry"}}}},
		{"invalid new URL", invalidJob{"admin move announce nowhere --reason none --yes", keystrokes{{"", ":move\r"}, {"[Move]", "nnowhere\rnone\ry"}}}},
		{"a host that is unknown", invalidJob{"admin quotas set nobody --items 5 --reason none --yes", keystrokes{{"", ":quotas\r"}, {"[Quotas]", "anobody\r\r5\r\r\rnone\ry"}}}},
		{"a host that has not enrolled", invalidJob{"admin quotas set waiting --items 5 --reason none --yes", keystrokes{{"", ":quotas\r"}, {"[Quotas]", "awaiting\r\r5\r\r\rnone\ry"}}}},

		{"run a job", changingJob{
			command: "admin jobs run sweep",
			keys:    keystrokes{{"", ":jobs sweep\r"}, {"▸ sweep", "n"}, {"Run sweep now?", "y"}},
			says:    "sweep: run 1 ok in 1ms: 0 expired, 0 notices",
			stores:  []string{`\+run .*"sweep".*"ok"`, `\+log .*"op":"run-job"`},
		}},
		{"follow the log", followingJob{}},
		{"announce a move", changingJob{
			command: "admin move announce " + newURL + " --reason domain --yes",
			keys:    keystrokes{{"", ":move\r"}, {"[Move]", "n"}, {"Announce a new URL?", newURL + "\rdomain\ry"}},
			says:    "warning: the relay could not reach itself",
			prints:  "announced " + newURL, shows: "announcing " + newURL,
			stores: []string{`\+move .*` + newURL, `\+log .*"op":"move"`},
		}},
		{"turn maintenance on", changingJob{
			command: "admin maintenance on --reason upgrade --yes",
			keys:    keystrokes{{"", ":maintenance\r"}, {"accepts new mail", "m"}, {"Turn maintenance mode on?", "upgrade\ry"}},
			prints:  "turned maintenance mode on", shows: "maintenance mode is on",
			stores: []string{`\+maintenance .*upgrade`, `\+log .*"op":"maintenance"`},
		}},
		{"restore a backup", restoringJob{}},
	} {
		t.Run(tt.name, func(t *testing.T) { tt.job.compare(t, w) })
	}
}

// sharedJob is an admin job that both front ends offer.
type sharedJob interface {
	compare(t *testing.T, w *twinRelays)
}

// describingJob requires the TUI to show the facts that a command prints.
type describingJob struct {
	command string
	printed string // replaces command, if that cannot be repeated
	keys    keystrokes
	facts   func(out string) []string
	about   string // part of the command's output
}

func (j describingJob) compare(t *testing.T, w *twinRelays) {
	awaitFacts(t, w.tui.typeInTUI(t, j.keys), func() []string {
		got := commandResult{out: j.printed}
		if j.command != "" {
			got = w.tui.run(t, j.command, "")
		}
		if got.code != cmdutil.CodeUnhealthy { // the relay has an alert to review
			got.want(t, 0, "")
		}
		if !strings.Contains(got.out, j.about) {
			t.Fatalf("got\n%s%s\nwant %q in it", got.out, got.errw, j.about)
		}
		return j.facts(got.out)
	})
}

// overviewStatus returns the status. It omits the traffic, which the TUI words differently.
func overviewStatus(out string) []string {
	status, _, _ := strings.Cut(out, "\n\n")
	return slices.DeleteFunc(everyLine(status), func(line string) bool { return strings.HasPrefix(line, "traffic ") })
}

func overviewQueues(out string) []string {
	return tableColumns("FULLEST", "ITEMS")(strings.Split(out, "\n\n")[1])
}

// changingJob requires a command and the TUI to make the same change.
type changingJob struct {
	command, stdin string
	code           int // the command's exit code
	keys           keystrokes
	says           string   // part of the result in both front ends
	prints, shows  string   // parts of the result that the command and the TUI word differently
	stores         []string // each pattern matches the start of a row from changesOf
	// then, if not nil, uses what a front end has shown.
	then func(t *testing.T, r *twinRelay, shown string)
}

func (j changingJob) compare(t *testing.T, w *twinRelays) {
	var printed, shown string
	byCommand := w.cli.changesOf(t, func() {
		got := w.cli.run(t, j.command, j.stdin)
		got.want(t, j.code, "")
		printed = got.out + got.errw
	})
	byKeyboard := w.tui.changesOf(t, func() {
		m := w.tui.typeInTUI(t, j.keys)
		awaitFacts(t, m, func() []string { return []string{j.says, j.shows} })
		shown = m.screen(false)
	})
	if !slices.Equal(byCommand, byKeyboard) {
		t.Errorf("the command changed\n%s\nand the TUI changed\n%s", strings.Join(byCommand, "\n"), strings.Join(byKeyboard, "\n"))
	}
	if !showsFact(printed, j.says) || !showsFact(printed, j.prints) {
		t.Errorf("the command printed\n%s\nwant %q and %q in it", printed, j.says, j.prints)
	}
	for _, pattern := range j.stores {
		if !slices.ContainsFunc(byCommand, regexp.MustCompile("^"+pattern).MatchString) {
			t.Errorf("got the changes\n%s\nwant one that matches %s", strings.Join(byCommand, "\n"), pattern)
		}
	}
	if j.then != nil {
		j.then(t, w.cli, printed)
		j.then(t, w.tui, shown)
	}
}

// shownSecret returns the word in shown that starts with prefix.
func shownSecret(t *testing.T, shown, prefix string) string {
	t.Helper()
	secret := regexp.MustCompile(regexp.QuoteMeta(prefix) + `\S+`).FindString(shown)
	if secret == "" {
		t.Fatalf("got\n%s\nwant a word that starts with %s", shown, prefix)
	}
	return secret
}

func joinWithShownLink(t *testing.T, r *twinRelay, shown string) {
	join := program(t, "join", "--home", filepath.Join(t.TempDir(), "home"), "--name", "invited")
	join.Stdin = strings.NewReader(shownSecret(t, shown, wire.LinkPrefix) + "\n")
	runToEnd(t, join).want(t, 0, "enrolled as invited")
	r.run(t, "admin hosts show invited", "").want(t, 0, "live")
}

func readWithShownToken(t *testing.T, r *twinRelay, shown string) {
	file := filepath.Join(t.TempDir(), "token")
	writeFile(t, file, shownSecret(t, shown, admin.TokenPrefix))
	url := r.WaitForMatch(adminAddressLine)[1]
	runProgram(t, nil, "relay", "admin", "hosts", "--url", url, "--token-file", file).want(t, 0, "studio")
}

// invalidJob requires a command and the TUI to refuse an input for the same cause, and to change nothing.
type invalidJob struct {
	command string
	keys    keystrokes
}

// errorCause matches a command's error without the name of a flag, and without advice about flags.
var errorCause = regexp.MustCompile(`(?m)^agentmbx: (?:--\S+ )?(.+?)(?:; [^;\n]* use --\S+)?$`)

func (j invalidJob) compare(t *testing.T, w *twinRelays) {
	changes := w.tui.changesOf(t, func() {
		got := w.tui.run(t, j.command, "")
		cause := errorCause.FindStringSubmatch(got.errw)
		if got.code == 0 || cause == nil {
			t.Fatalf("got exit code %d and\n%s%s\nwant an error", got.code, got.out, got.errw)
		}
		awaitFacts(t, w.tui.typeInTUI(t, j.keys), func() []string { return cause[1:] })
	})
	if len(changes) > 0 {
		t.Errorf("got the changes\n%s\nwant none", strings.Join(changes, "\n"))
	}
}

// followingJob requires "log --follow" and the log's tab to show entries that are written after they start.
type followingJob struct{}

func (followingJob) compare(t *testing.T, w *twinRelays) {
	follower := launch(t, program(t, "relay", "admin", "log", "--follow", "--store-dir", w.tui.dir))
	follower.WaitForText("fixture", 1)
	m := w.tui.typeInTUI(t, keystrokes{{"", "7"}, {"SUMMARY", ""}})
	for _, clientID := range []string{"first-entry", "second-entry"} {
		w.deny(t, "away", clientID)
		line := follower.WaitForMatch(regexp.MustCompile(`(.*` + clientID + `.*)\n`))[1]
		awaitFacts(t, m, func() []string { return []string{columnGap.ReplaceAllString(line, "\t")} })
	}
	testkit.Equal(t, "lines about the first entry", strings.Count(follower.Output.String(), "first-entry"), 1)
}
