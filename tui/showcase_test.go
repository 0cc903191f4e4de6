package tui

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/alert"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/admin/service"
	"github.com/agentmbx/agentmbx/admin/service/servicetest"
	"github.com/agentmbx/agentmbx/admin/workflow"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
	"github.com/agentmbx/agentmbx/tui/internal/kit"
)

// showcase is a real relay with something on every screen, for the golden views and the docs. It
// replaces the values that differ between runs, such as its folder and random IDs.
type showcase struct {
	*service.Local
	toStable, toReal *strings.Replacer
	now              time.Time
	hasBucket        bool // it reports a copy of each backup in a bucket
}

// showcaseHosts returns 50 names, most of them long and alike.
func showcaseHosts() []string {
	names := []string{"studio", "laptop-of-the-reviewer", "archive.internal.example.org", "nightly-report-generator"}
	for i := range 23 {
		names = append(names, fmt.Sprintf("build-runner-production-eu-west-%02d", i+1), fmt.Sprintf("worker-%02d.agents.frankfurt.example.org", i+1))
	}
	return names
}

// newShowcase returns a showcase with alarms, because its alert channel fails.
func newShowcase(t *testing.T) showcase { return newShowcaseWith(t, func(*realRelay) {}) }

// newFailingShowcase adds a full queue, and a damaged backup that has failed its drill.
func newFailingShowcase(t *testing.T) showcase {
	return newShowcaseWith(t, func(r *realRelay) {
		r.press("5", "b", "y")
		newest := testkit.Must(r.local.Backups(t.Context()))[0].Path
		content := testkit.Must(os.ReadFile(newest))
		clear(content[8192:16384])
		testkit.NoError(t, os.WriteFile(newest, content, 0o600))
		r.advance(time.Minute).press("d", "y", "esc")
		r.command("quotas").press("a").types("laptop-of-the-reviewer").press("enter", "enter").types("13").press("enter", "enter", "enter").types("test").press("enter", "y")
	})
}

// newEmptyShowcase returns a relay just after its first start.
func newEmptyShowcase(t *testing.T) showcase {
	return newShowcaseRelay(t, func(o *service.Options) {
		servicetest.ProcessOf(o).OnSetup = func() admin.Setup { return admin.Setup{Listen: "127.0.0.1:7374", RestoresByRestart: true} }
	}).stabilise()
}

// newBusyShowcase returns a healthy relay with a week of backups and an hour of mail.
func newBusyShowcase(t *testing.T) showcase {
	r, ctx := newShowcaseRelay(t, func(*service.Options) {}), t.Context()
	hosts := r.enrolShowcaseHosts(showcaseHosts()[:12])
	pass := func(d time.Duration) {
		r.now = r.now.Add(d)
		testkit.NoError(t, r.relay.WriteHeartbeat(ctx), r.relay.RecordStats(ctx))
	}
	for day := range 7 {
		pass(24 * time.Hour)
		if r.advance(0).press("5", "b", "y"); day%3 == 2 {
			r.press("d", "y", "esc")
		}
	}
	pass(2 * time.Hour)
	r.watch(time.Hour, hosts[0], hosts[2], hosts[4])
	version, leavesAt := currentVersion(t), map[*wiretest.Host]int{hosts[1]: 19, hosts[3]: 47, hosts[2]: 38}
	isAway := func(h *wiretest.Host, minute int) bool { return minute >= cmp.Or(leavesAt[h], 60) }
	for minute := range 60 {
		from, to := hosts[minute%len(hosts)], hosts[(minute*5+1)%len(hosts)]
		r.sendMany(from, to, 1+(minute*7)%3+min(minute%30, 30-minute%30)/2)
		if minute < 54 && !isAway(to, minute) {
			_, last := r.pull(to, 0)
			r.ack(to, last)
		}
		r.pullAs(version, slices.DeleteFunc(slices.Clone(hosts), func(h *wiretest.Host) bool { return isAway(h, minute) })...)
		pass(time.Minute)
	}
	r.tryEnrol(seededHost("studio-2"))
	r.tryEnrol(seededHost("studio-3"))
	s := r.stabilise()
	s.hasBucket = true
	return s
}

// currentVersion returns the changelog's first version, so that the pictures show this release.
func currentVersion(t *testing.T) string {
	heading := regexp.MustCompile(`(?m)^## \[(\d+\.\d+\.\d+)\]`).FindSubmatch(testkit.Must(os.ReadFile("../docs/CHANGELOG.md")))
	if heading == nil {
		t.Fatal("the changelog has no heading with a version")
	}
	return string(heading[1])
}

func newShowcaseRelay(t *testing.T, change func(*service.Options)) *realRelay {
	version := currentVersion(t)
	r := newRealRelayWith(t, func(o *relay.Options) { o.RequireApproval, o.Version = true, version }, func(o *service.Options) {
		o.Version, o.Backups.Version, o.BackupSchedule, o.DrillSchedule = version, version, "17 3 * * *", "43 4 * * 0"
		servicetest.ProcessOf(o).OnSetup, servicetest.ProcessOf(o).OnDiagnostics = showcaseSetup, showcaseDiagnostics
	}, change)
	r.app.options.Actor = "tui:ops"
	return r
}

// newShowcaseWith returns newShowcase's relay after a further change.
func newShowcaseWith(t *testing.T, change func(*realRelay)) showcase {
	var dispatcher *alert.Dispatcher
	hook := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusBadGateway) }))
	t.Cleanup(hook.Close)
	r := newShowcaseRelay(t, func(o *service.Options) {
		channels := testkit.Must(alert.ParseSettings(fmt.Appendf(nil, `{"channels":{"ops":{"type":"webhook","url":%q}}}`, hook.URL), alert.ChannelOptions{}))
		dispatcher = alert.New(alert.Options{Store: o.Store.(store.Store), Settings: channels, Now: o.Now})
		servicetest.ProcessOf(o).Has.Dispatcher = dispatcher
	})
	r.addShowcaseHosts(currentVersion(t))
	r.press("5", "b", "y", "d", "y", "esc")
	r.command("invites").press("n", "5", "enter", "enter").types("new runners").press("enter", "y", "esc")
	r.command("tokens").press("n").types("on-call").press("enter", "enter", "enter", "y", "esc")
	r.command("quotas").press("a").types("studio").press("enter", "enter").types("500").press("enter", "enter", "enter").types("small disk").press("enter", "y")
	r.command("alerts").press("t").types("ops").press("enter", "y")
	testkit.Must(dispatcher.Pass(t.Context()))
	change(r)
	r.advance(90 * time.Second)
	testkit.NoError(t, r.relay.WriteHeartbeat(t.Context()))
	return r.stabilise(strings.TrimPrefix(hook.URL, "http://"), "chat.example.org")
}

func showcaseSetup() admin.Setup {
	return admin.Setup{PublicURL: "https://relay.example.org", Listen: "127.0.0.1:7374", AlertChannels: []string{"ops"}, Heartbeat: true, RestoresByRestart: true}
}

func showcaseDiagnostics() (admin.Diagnostics, error) {
	return admin.Diagnostics{Settings: mustJSON([]workflow.Setting{
		{Key: "port", Variable: "MBX_RELAY_PORT", Value: "7374", Source: "default"},
		{Key: "public_url", Variable: "MBX_RELAY_PUBLIC_URL", Value: "https://relay.example.org", Source: "file", Origin: "/data/agentmbx.env:2"},
		{Key: "authority", Variable: "MBX_RELAY_AUTHORITY", Value: "approval", Source: "env", Origin: "MBX_RELAY_AUTHORITY", Overrides: []string{"authority in /data/agentmbx.yaml:3"}},
		{Key: "heartbeat_url", Variable: "MBX_HEARTBEAT_URL", Value: "********", Secret: true, Source: "file", Origin: "/data/agentmbx.env:5"},
	})}, nil
}

func (r *realRelay) enrolShowcaseHosts(names []string) (hosts []*wiretest.Host) {
	for _, name := range names {
		testkit.Must(r.relay.Approve(r.t.Context(), []wire.PublicKey{seededKey(name).Public()}, nil, relay.Action{Actor: "cli:ops"}))
		hosts = append(hosts, r.enrol(name))
	}
	return hosts
}

// addShowcaseHosts adds online, offline and watched hosts with mail, a held flood, a blocked and a revoked host, and two that wait.
func (r *realRelay) addShowcaseHosts(version string) {
	hosts := r.enrolShowcaseHosts(showcaseHosts())
	r.watch(relay.MinWatchAfter, hosts[0], hosts[4], hosts[8])
	for i, target := range hosts[:24] {
		r.pullAs(version, target)
		r.sendMany(hosts[(i+5)%len(hosts)], target, 1+24/(i+1))
		testkit.NoError(r.t, r.relay.RecordStats(r.t.Context()))
		r.serve(7 * time.Minute)
	}
	r.pullAs(version, slices.Concat(hosts[:1], hosts[3:4], hosts[7:20], hosts[24:])...)
	r.pullAs(relay.VersionOlder, hosts[2])
	r.advance(0)
	r.sendMany(hosts[3], hosts[0], 300)
	r.sendMessage(hosts[1], hosts[0])
	caller := testkit.Must(r.authenticate(hosts[6]))
	testkit.Must(r.relay.Push(r.t.Context(), caller, []wire.PushItem{{ID: itemIDs + "9999", IDOK: true, Kind: wire.KindEnvelope, TargetsOK: true,
		Targets: []wire.PushTarget{{Key: hosts[0].Pub(), KeyOK: true}}}}))
	r.press("2", "enter", "o", "B", "enter", "y")
	r.press("2", "enter", "h").types("it crashes the reader").press("enter", "y")
	r.command("hosts west-02").press("x").types("retired").press("enter").types(hosts[6].Name).press("enter", "esc")
	r.tryEnrol(seededHost("build-runner-production-eu-west-24"))
	r.now = r.now.Add(time.Minute)
	r.tryEnrol(seededHost("studio-2"))
}

// stabilise returns the relay as a showcase. pairs has further values, each with its replacement.
func (r *realRelay) stabilise(pairs ...string) showcase {
	ctx, page := r.t.Context(), admin.Paging{Limit: 100}
	pairs = append(pairs, r.dir, "/data", testkit.Must(r.local.Status(ctx)).Epoch, "3f0c7f2e-0000-4000-8000-000000000001")
	for _, invite := range testkit.Must(r.local.Invites(ctx, page)).Items {
		pairs = append(pairs, invite.ID, "5d41402abc4b")
	}
	for i, d := range testkit.Must(r.local.Deliveries(ctx, admin.DeliveryFilter{Paging: page})).Items {
		pairs = append(pairs, d.ID, fmt.Sprintf(alertIDs+"%04d", i))
	}
	for i, b := range testkit.Must(r.local.Backups(ctx)) { // sizes depend on the schema
		pairs = append(pairs, fmt.Sprint(":", b.Receipt.Bytes), ":1048576", display.Size(b.Receipt.Bytes), "1.0 MiB", b.Receipt.SHA256, strings.Repeat(fmt.Sprint("ab1", 2+i), 16))
	}
	reversed := slices.Clone(pairs)
	slices.Reverse(reversed)
	return showcase{Local: r.local, now: r.now, toStable: strings.NewReplacer(pairs...), toReal: strings.NewReplacer(reversed...)}
}

// open returns a TUI on the showcase. Each word of keys is a key, or a line for ":".
func (s showcase) open(t *testing.T, w, h int, keys string, change ...func(*Options)) *driver {
	d := newDriver(t, s, change...)
	d.now = s.now
	d.resize(w, h)
	d.advance(0)
	for _, word := range strings.Fields(keys) {
		if line, isCommand := strings.CutPrefix(word, ":"); isCommand && line != "" {
			d.command(line)
		} else {
			d.press(strings.Replace(word, "space", " ", 1))
		}
	}
	return d
}

// unstableValues matches hashes, sizes on disk and measured durations, each with its replacement.
var unstableValues = []struct {
	pattern *regexp.Regexp
	with    string
}{
	{regexp.MustCompile(`"(contents_sha256|wire_hash)":"[0-9a-f]{64}"`), `"$1":"` + strings.Repeat("cd34", 16) + `"`},
	{regexp.MustCompile(`"free_bytes":\d+,"disk_bytes":\d+`), `"free_bytes":3865470566,"disk_bytes":5368709120`},
	{regexp.MustCompile(`"(data|log)_bytes":\d+`), `"${1}_bytes":1048576`},
	{regexp.MustCompile(`"items_per_day":\d+,"store_bytes":\d+,"backup_bytes":\d+`), `"items_per_day":7900,"store_bytes":41943040,"backup_bytes":41943040`},
	{regexp.MustCompile(`"(rto|took)_seconds":[\d.e-]+`), `"${1}_seconds":0.5`},
	{regexp.MustCompile(`restored in [\d.]+ s`), "restored in 0.5 s"},
}

// stable returns the result of a call without the values that differ between runs.
func stable[T any](s showcase) func(T, error) (T, error) {
	return func(v T, err error) (fixed T, _ error) {
		text := s.toStable.Replace(string(mustJSON(v)))
		for _, u := range unstableValues {
			text = u.pattern.ReplaceAllString(text, u.with)
		}
		return fixed, errors.Join(err, json.Unmarshal([]byte(text), &fixed))
	}
}

func (s showcase) Status(ctx context.Context) (admin.Status, error) {
	return stable[admin.Status](s)(s.Local.Status(ctx))
}

func (s showcase) Overview(ctx context.Context) (admin.Overview, error) {
	v, err := stable[admin.Overview](s)(s.Local.Overview(ctx))
	if s.hasBucket {
		v.Offsite = &admin.OffsiteStatus{URL: showcaseBucket, CheckedAt: s.now, Backups: 7, Backup: v.Backup, RevocationsAt: s.now}
	}
	return v, err
}

func (s showcase) Conditions(ctx context.Context) ([]admin.Condition, error) {
	return stable[[]admin.Condition](s)(s.Local.Conditions(ctx))
}

func (s showcase) Backups(ctx context.Context) ([]backup.Entry, error) {
	list, err := stable[[]backup.Entry](s)(s.Local.Backups(ctx))
	if s.hasBucket {
		list = append(list, kit.Map(list, inBucket)...)
	}
	return list, err
}

const showcaseBucket = "s3://backups/relay/"

// inBucket returns the bucket's copy of a backup, which has a number of its own.
func inBucket(e backup.Entry) backup.Entry {
	name, _, _ := strings.Cut(filepath.Base(e.Path), "Z-")
	e.Receipt.N += 7
	e.Path = fmt.Sprintf("%s%sZ-%06d.db", showcaseBucket, name, e.Receipt.N)
	return e
}

func (s showcase) Jobs(ctx context.Context) ([]jobs.State, error) {
	return stable[[]jobs.State](s)(s.Local.Jobs(ctx))
}

func (s showcase) Runs(ctx context.Context, f admin.RunFilter) ([]jobs.Run, error) {
	return stable[[]jobs.Run](s)(s.Local.Runs(ctx, f))
}

func (s showcase) Log(ctx context.Context, f admin.LogFilter) ([]admin.LogEntry, error) {
	return stable[[]admin.LogEntry](s)(s.Local.Log(ctx, f))
}

func (s showcase) Item(ctx context.Context, ref relay.ItemRef) (admin.Item, error) {
	return stable[admin.Item](s)(s.Local.Item(ctx, ref))
}

func (s showcase) Invites(ctx context.Context, p admin.Paging) (admin.Page[relay.Invite], error) {
	return stable[admin.Page[relay.Invite]](s)(s.Local.Invites(ctx, p))
}

func (s showcase) Deliveries(ctx context.Context, f admin.DeliveryFilter) (admin.Page[admin.Delivery], error) {
	return stable[admin.Page[admin.Delivery]](s)(s.Local.Deliveries(ctx, f))
}

func (s showcase) Delivery(ctx context.Context, id string) (admin.Delivery, error) {
	return stable[admin.Delivery](s)(s.Local.Delivery(ctx, s.toReal.Replace(id)))
}
