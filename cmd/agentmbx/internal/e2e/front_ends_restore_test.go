package e2e

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// restoringJob requires a command and the TUI to show the same plan for a backup, and to restore
// the same store. The TUI must then show the restarted relay without being started again.
type restoringJob struct{}

func (restoringJob) compare(t *testing.T, w *twinRelays) {
	ctx := t.Context()
	for _, r := range w.both() {
		testkit.Must(r.api.SetMaintenance(ctx, admin.MaintenanceAction{Action: byFixture}))
	}
	w.enrol(t, "restored", "revoked-later")
	older := w.send(t, "studio", "restored", 1)[0]
	for _, r := range w.both() {
		r.run(t, "backup", "").want(t, 0, "verified")
	}
	newer := w.send(t, "studio", "restored", 1)[0]
	w.enrol(t, "enrolled-later")
	for _, r := range w.both() {
		testkit.Must(r.api.Revoke(ctx, admin.HostAction{Action: byFixture, Key: w.hosts["revoked-later"].Pub()}))
	}
	oldEpoch := testkit.Must(w.tui.api.Status(ctx)).Epoch

	var printed commandResult
	byCommand := w.cli.changesOf(t, func() { printed = w.cli.run(t, "restore latest --restart --reason deploy --yes", "") })
	printed.want(t, 0, "the relay is serving again")
	printed.want(t, 0, "1 queued item kept")
	byKeyboard := w.tui.changesOf(t, func() {
		m := w.tui.typeInTUI(t, keystrokes{{"", "5"}, {"R restore", "R"}, {"to the backup of", ""}})
		m.awaitText("enrolled-later will enrol again")
		m.keys("C-o")
		awaitFacts(t, m, func() []string { return restoreCounts(printed.errw) })
		m.keys("Up")
		m.keys("-l", "deploy\r"+w.tui.url+"\r")
		awaitFacts(t, m, func() []string { return []string{"✓ restored", "To go back", "--restart --store-dir " + w.tui.dir} })
		m.keys("C-o")
		awaitFacts(t, m, func() []string { return restoreCounts(printed.out) })
		newEpoch := testkit.Must(w.tui.api.Status(ctx)).Epoch
		testkit.Equal(t, "the epoch has changed", newEpoch != oldEpoch, true)
		m.keys("Escape")
		m.awaitText("Backups (")
		m.keys("1", "o")
		m.awaitText("epoch", newEpoch, "updated 0s ago")
	})

	// The log names each relay's own files, and the restarted relays run jobs in their own time.
	for _, changes := range []*[]string{&byCommand, &byKeyboard} {
		if !slices.ContainsFunc(*changes, func(row string) bool {
			return strings.Contains(row, `"op":"restore-request"`) && strings.Contains(row, `"reason":"deploy"`)
		}) {
			t.Errorf("got the changes\n%s\nwant the request and its reason in the log", strings.Join(*changes, "\n"))
		}
		*changes = slices.DeleteFunc(*changes, func(row string) bool { return strings.HasPrefix(row[1:], "log ") || strings.HasPrefix(row[1:], "run ") })
	}
	changes := withoutLastSeen(byKeyboard)
	testkit.Equal(t, "what the TUI changed", changes, withoutLastSeen(byCommand))
	testkit.Contains(t, "the changes", changes, "enrolled-later") // the backup lacks this host
	if strings.Contains(changes, older) || strings.Contains(changes, newer) {
		t.Errorf("got the changes\n%s\nwant the items %s and %s unchanged", changes, older, newer)
	}
	w.tui.run(t, "admin hosts show revoked-later", "").want(t, 0, "revoked")
}

var lastSeen = regexp.MustCompile(`,"last_seen":"[^"]*"`)

// withoutLastSeen joins changes, apart from those of only a last-seen time. A relay saves these
// times periodically, so one twin's backup may have a time that the other's lacks.
func withoutLastSeen(changes []string) string {
	all := strings.Split(lastSeen.ReplaceAllString(strings.Join(changes, "\n"), ""), "\n")
	kept := slices.DeleteFunc(slices.Clone(all), func(row string) bool {
		return len(row) > 0 && slices.Contains(all, "+"+row[1:]) && slices.Contains(all, "-"+row[1:])
	})
	slices.Sort(kept)
	return strings.Join(kept, "\n")
}

// restoreCounts returns the lines of a restore's report that are the same for both twins.
func restoreCounts(report string) (facts []string) {
	for _, line := range everyLine(report) {
		label, value, _ := strings.Cut(line, "  ")
		if slices.Contains([]string{"before", "after", "newer mail", "merged"}, label) {
			facts = append(facts, label+" "+value)
		}
	}
	return facts
}
