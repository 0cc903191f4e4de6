package e2e

import (
	"encoding/json"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/api"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// twinRelays are two private relays with the same hosts and mail. A change is made on one by a
// command, and on the other in the TUI.
type twinRelays struct {
	cli, tui *twinRelay
	hosts    map[string]*bareHost // by the name under which they first enrolled
}

type twinRelay struct {
	*process
	dir string
	key wire.PublicKey
	api *api.Client
}

var byFixture = admin.Action{Actor: "fixture", Reason: "set up"}

func newTwinRelays(t *testing.T) *twinRelays {
	return &twinRelays{cli: newTwinRelay(t), tui: newTwinRelay(t), hosts: map[string]*bareHost{}}
}

// newTwinRelay starts a relay that has one alert to review, and no scheduled backups or drills.
func newTwinRelay(t *testing.T) *twinRelay {
	dir, key := keyedStore(t)
	st, err := sqlite.Open(t.Context(), sqlite.Options{Dir: dir})
	testkit.NoError(t, err)
	at := time.Now().Add(-time.Hour)
	testkit.NoError(t, st.Update(t.Context(), func(tx store.Tx) error {
		return tx.PutDelivery(store.Delivery{ID: "unconfirmed", Channel: "ops", To: "hooks.example.org", Kind: "disk-low", Text: "the disk is nearly full\nfree some space",
			Alerts: 1, State: store.DeliveryReview, CreatedAt: at, StartedAt: at, EndedAt: at, Attempts: 1, Parts: 2, Confirmed: 1, Error: "timeout"})
	}), st.Close())
	addr := "127.0.0.1:" + quietPort(t)
	p := serveAt(t, dir, addr, "MBX_RELAY_AUTHORITY=approval", "MBX_RELAY_PUBLIC_URL=http://"+addr, "MBX_ADMIN_LISTEN=127.0.0.1:0",
		"MBX_BACKUP_SCHEDULE=off", "MBX_DRILL_SCHEDULE=off", checkPublicURL+"=true")
	awaitSweep(t, dir, time.Time{})
	return &twinRelay{p, dir, key, api.At(dir)}
}

func (w *twinRelays) both() []*twinRelay { return []*twinRelay{w.cli, w.tui} }

func (w *twinRelays) fingerprint(name string) string { return w.hosts[name].Pub().Fingerprint() }

// apply makes new hosts wait for approval.
func (w *twinRelays) apply(t *testing.T, names ...string) {
	for _, name := range names {
		w.hosts[name] = newClient(name)
		for _, r := range w.both() {
			_, err := w.hosts[name].tryEnrol(r.url, nil)
			testkit.NoError(t, err)
		}
	}
}

// enrol approves and enrols new hosts.
func (w *twinRelays) enrol(t *testing.T, names ...string) {
	for _, name := range names {
		w.hosts[name] = newClient(name)
		for _, r := range w.both() {
			_, err := r.api.Approve(t.Context(), admin.ApprovalAction{Action: byFixture, Hosts: []string{w.hosts[name].Pub().String()}})
			testkit.NoError(t, err)
			w.hosts[name].enrol(t, r.url)
		}
	}
}

// rotate gives a host a new key and a new name.
func (w *twinRelays) rotate(t *testing.T, name, newName string) {
	old, next := w.hosts[name], newClient(newName)
	w.hosts[newName] = next
	rotation := json.RawMessage(wire.MakeRotation(old.Key, next.Key, name, next.Enc.Public(), time.Now()))
	for _, r := range w.both() {
		if code, err := old.call(r.url, "POST", "/v2/relay/rotate", map[string]any{"rotation": rotation}, nil); err != nil || code != http.StatusOK {
			t.Fatalf("rotate %s: got %d, %v; want 200", name, code, err)
		}
		_, err := r.api.Approve(t.Context(), admin.ApprovalAction{Action: byFixture, Hosts: []string{next.Pub().String()}, Names: map[wire.PublicKey]string{next.Pub(): newName}})
		testkit.NoError(t, err)
		next.enrol(t, r.url)
	}
}

// send queues n messages, and returns their IDs.
func (w *twinRelays) send(t *testing.T, from, to string, n int) (ids []string) {
	for range n {
		item := w.hosts[from].item(w.hosts[to])
		for _, r := range w.both() {
			_, err := w.hosts[from].push(r.url, r.key, item)
			testkit.NoError(t, err)
		}
		ids = append(ids, item.ID)
	}
	return ids
}

// hold holds the queued messages with these IDs, and returns the IDs.
func (w *twinRelays) hold(t *testing.T, ids []string) []string {
	for _, r := range w.both() {
		held, err := r.api.Hold(t.Context(), admin.ItemAction{Action: byFixture, Items: r.refs(t, ids...)})
		testkit.NoError(t, err)
		testkit.Equal(t, "held items", held.Done, len(ids))
	}
	return ids
}

// refs finds queued or held messages, whose sequence numbers differ between the twins.
func (r *twinRelay) refs(t *testing.T, ids ...string) (refs []relay.ItemRef) {
	for _, id := range ids {
		found := testkit.Must(r.api.Trace(t.Context(), admin.TraceQuery{ID: id})).Targets[0]
		refs = append(refs, relay.ItemRef{Target: found.Target.Key, Seq: found.Seq, ID: id})
	}
	return refs
}

// itemArgs returns the TARGET SEQ arguments by which a command names these messages.
func (r *twinRelay) itemArgs(t *testing.T, ids ...string) (args string) {
	for _, ref := range r.refs(t, ids...) {
		args += fmt.Sprint(" ", ref.Target.Fingerprint(), " ", ref.Seq)
	}
	return args
}

// deny adds a denial of a host. clientID may be empty.
func (w *twinRelays) deny(t *testing.T, name, clientID string) {
	for _, r := range w.both() {
		_, err := r.api.Deny(t.Context(), admin.DenyAction{Action: byFixture, HostFP: w.fingerprint(name), ClientID: clientID})
		testkit.NoError(t, err)
	}
}

// run runs "agentmbx relay" with the words of line as its arguments.
func (r *twinRelay) run(t *testing.T, line, stdin string) commandResult {
	t.Helper()
	cmd := program(t, slices.Concat([]string{"relay"}, strings.Fields(line), []string{"--store-dir", r.dir})...)
	cmd.Stdin = strings.NewReader(stdin)
	return runToEnd(t, cmd)
}

// keystrokes are texts to wait for on the screen, each with what to type once it is there.
type keystrokes []struct{ await, text string }

// typeInTUI starts the TUI in a window that cuts no text, and types keys.
func (r *twinRelay) typeInTUI(t *testing.T, keys keystrokes) *tmux {
	t.Helper()
	m := newTmux(t, 240, 50, []string{"LANG=C.UTF-8", "LC_ALL=C.UTF-8"}, testkit.Program(t), "relay", "admin", "--store-dir", r.dir, "--refresh", "300ms")
	m.awaitText("Needs you")
	for _, k := range keys {
		if k.await != "" {
			m.await("the TUI shows "+k.await, func(screen string) bool { return showsFact(screen, k.await) })
		}
		if k.text != "" {
			m.keys("-l", k.text)
		}
	}
	return m
}

// storedRows returns the relay's state and the operator's entries in its log, as one normalised
// line of JSON for each row.
func (r *twinRelay) storedRows(t *testing.T) []string {
	t.Helper()
	ctx, all := t.Context(), admin.Paging{Limit: admin.MaxPage}
	status := testkit.Must(r.api.Status(ctx))
	log := slices.DeleteFunc(testkit.Must(r.api.Log(ctx, admin.LogFilter{Limit: admin.MaxLog})), func(e admin.LogEntry) bool {
		return strings.HasPrefix(e.Op, "condition-") // the health monitor writes these in its own time
	})
	rows := slices.Concat(
		jsonRows("host", testkit.Must(r.api.Enrolments(ctx, admin.EnrolmentFilter{Paging: all, State: admin.StateAll})).Items),
		jsonRows("item", testkit.Must(r.api.Items(ctx, admin.ItemFilter{Paging: all})).Items),
		jsonRows("quarantine", testkit.Must(r.api.Quarantine(ctx, admin.QuarantineFilter{Paging: all})).Items),
		jsonRows("denial", testkit.Must(r.api.Denials(ctx, admin.DenialFilter{Paging: all})).Items),
		jsonRows("invite", testkit.Must(r.api.Invites(ctx, all)).Items),
		jsonRows("token", testkit.Must(r.api.Tokens(ctx, all)).Items),
		jsonRows("quota", testkit.Must(r.api.Quotas(ctx, relay.QuotaSubject{})).Items),
		jsonRows("run", testkit.Must(r.api.Runs(ctx, admin.RunFilter{Job: admin.JobSweep, Limit: 100}))),
		jsonRows("maintenance", []any{status.Maintenance}),
		jsonRows("move", []any{status.Move}),
		jsonRows("log", log),
	)
	for _, state := range []string{relay.StatePending, relay.StateApproved, relay.StateRejected} {
		rows = append(rows, jsonRows("request", testkit.Must(r.api.JoinRequests(ctx, admin.JoinFilter{Paging: all, State: state})).Items)...)
	}
	ownKey := strings.NewReplacer(r.key.String(), "RELAY", r.key.Fingerprint(), "RELAY")
	for i, row := range rows {
		row = generatedValue.ReplaceAllString(ownKey.Replace(row), "_")
		rows[i] = timestamp.ReplaceAllStringFunc(row, hoursFromNow)
	}
	return rows
}

func jsonRows[T any](kind string, list []T) (rows []string) {
	for _, v := range list {
		rows = append(rows, kind+" "+string(testkit.Must(json.Marshal(v))))
	}
	return rows
}

var (
	// generatedValue matches an actor's front end, serial numbers, random IDs, hashes and run times.
	generatedValue = regexp.MustCompile(`\b(cli|tui):|"(id|run|\w*seq|took_ns)":\d+|"[0-9a-f]{12,}"|invite [0-9a-f]{12}`)
	timestamp      = regexp.MustCompile(`\d{4}-\d\d-\d\dT[\d:.]+Z`)
)

// hoursFromNow keeps enough of a time to tell one duration from another.
func hoursFromNow(text string) string {
	at := testkit.Must(time.Parse(time.RFC3339, text))
	if at.IsZero() {
		return "never"
	}
	return fmt.Sprintf("%+dh", time.Until(at).Round(time.Hour)/time.Hour)
}

// changesOf runs do, and returns the stored rows that it removed ("-") and added ("+"), sorted.
func (r *twinRelay) changesOf(t *testing.T, do func()) (changes []string) {
	t.Helper()
	removed := r.storedRows(t)
	do()
	for _, row := range r.storedRows(t) {
		if at := slices.Index(removed, row); at >= 0 {
			removed = slices.Delete(removed, at, at+1)
		} else {
			changes = append(changes, "+"+row)
		}
	}
	for _, row := range removed {
		changes = append(changes, "-"+row)
	}
	slices.Sort(changes)
	return changes
}

var (
	// movingValue matches what changes by itself: ages, run times and the use of the disk.
	movingValue = regexp.MustCompile(`\d+ (second|minute|hour|day)s?|run \d+ ok in \S+|\S+ \S+ used[,;].* free`)
	// borders matches the sides of a dialog with the screen behind it, and the sides of a panel.
	borders = regexp.MustCompile(`(?m)^[^┃\n]*┃|┃[^┃\n]*$|│`)
)

// comparableText returns text without its layout and without the values that change by themselves.
func comparableText(text string) string {
	text = movingValue.ReplaceAllString(borders.ReplaceAllString(text, ""), "_")
	return strings.Join(strings.Fields(text), "")
}

// awaitFacts waits until the screen has every fact. A fact is a text, or the cells of one line
// with tabs between them. It calls facts for each attempt, because the relay keeps working.
func awaitFacts(t *testing.T, m *tmux, facts func() []string) {
	t.Helper()
	var missing []string
	defer func() {
		if len(missing) > 0 {
			t.Logf("the TUI does not show %q", missing)
		}
	}()
	m.await("the TUI shows what the command prints", func(string) bool {
		missing = facts()
		if len(missing) == 0 {
			t.Fatal("the command printed no facts")
		}
		screen := m.screen(false)
		missing = slices.DeleteFunc(missing, func(fact string) bool { return showsFact(screen, fact) })
		return len(missing) == 0
	})
}

func showsFact(screen, fact string) bool {
	cells := strings.Split(fact, "\t")
	if len(cells) == 1 {
		return strings.Contains(comparableText(screen), comparableText(fact))
	}
	return slices.ContainsFunc(strings.Split(screen, "\n"), func(line string) bool {
		return !slices.ContainsFunc(cells, func(cell string) bool { return !showsFact(line, cell) })
	})
}

// everyLine takes each line of a command's output as a fact, which keeps a label with its value.
func everyLine(out string) []string {
	return strings.FieldsFunc(out, func(r rune) bool { return r == '\n' })
}

// withoutLabel is everyLine without one label, which the TUI replaces with a heading or a symbol.
func withoutLabel(label string) func(string) []string {
	return func(out string) []string { return everyLine(strings.ReplaceAll("\n"+out, "\n"+label+"  ", "\n")) }
}

var scriptRow = regexp.MustCompile(`(?m)^(store|epoch)  .*\n`)

// withoutScriptRows leaves out the rows that status and overview do not print to a terminal.
func withoutScriptRows(facts func(string) []string) func(string) []string {
	return func(out string) []string { return facts(scriptRow.ReplaceAllString(out, "")) }
}

var columnGap = regexp.MustCompile(`  +`)

// tableColumns takes these columns of each row of a command's table as a fact.
func tableColumns(titles ...string) func(string) []string {
	return func(out string) (facts []string) {
		_, table, hasPreamble := strings.Cut(out, "\n\n")
		if !hasPreamble {
			table = out
		}
		var heading []string
		for _, line := range everyLine(table) {
			cells := columnGap.Split(line, -1)
			if heading == nil {
				heading = cells
				continue
			}
			var chosen []string
			for _, title := range titles {
				chosen = append(chosen, cells[slices.Index(heading, title)])
			}
			facts = append(facts, strings.Join(chosen, "\t"))
		}
		return facts
	}
}
