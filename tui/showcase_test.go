package tui

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/admin/workflow"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/delivery"
	"github.com/agentmbx/agentmbx/relay/display"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

// showcase is a real relay with something on every screen, for the golden views and the docs. It
// replaces the values that differ between runs, such as its folder and random IDs.
type showcase struct {
	*admin.Local
	toStable, toReal *strings.Replacer
	now              time.Time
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
func newShowcase(t *testing.T) showcase { return newShowcaseWith(t, http.StatusBadGateway) }

// newShowcaseWith returns a showcase whose alert channel responds with hookStatus.
func newShowcaseWith(t *testing.T, hookStatus int) showcase {
	var dispatcher *delivery.Dispatcher
	hook := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(hookStatus) }))
	t.Cleanup(hook.Close)
	r := newRealRelayWith(t, func(o *relay.Options) { o.RequireApproval, o.Version = true, "0.9.0" }, func(o *admin.Options) {
		channels := testkit.Must(delivery.ParseSettings(fmt.Appendf(nil, `{"channels":{"ops":{"type":"webhook","url":%q}}}`, hook.URL), delivery.ChannelOptions{}))
		dispatcher = delivery.New(delivery.Options{Store: o.Store.(store.Store), Settings: channels, Now: o.Now})
		o.Courier, o.Version, o.Backups.Version, o.BackupSchedule, o.DrillSchedule = dispatcher, "0.9.0", "0.9.0", "17 3 * * *", "43 4 * * 0"
		o.Setup, o.Diagnostics = showcaseSetup, showcaseDiagnostics
	})
	r.app.options.Actor = "tui:ops"
	r.addShowcaseHosts()
	r.press("5", "b", "y", "d", "y", "esc")
	r.command("invites").press("n", "5", "enter", "enter").types("new runners").press("enter", "y", "esc")
	r.command("tokens").press("n").types("on-call").press("enter", "enter", "enter", "y", "esc")
	r.command("quotas").press("a").types("studio").press("enter", "enter").types("500").press("enter", "enter", "enter").types("small disk").press("enter", "y")
	r.command("alerts").press("t").types("ops").press("enter", "y")
	testkit.Must(dispatcher.Pass(t.Context()))
	r.advance(90 * time.Second)
	testkit.NoError(t, r.relay.WriteHeartbeat(t.Context()))
	return r.stabilise(strings.TrimPrefix(hook.URL, "http://"))
}

func showcaseSetup() admin.Setup {
	return admin.Setup{PublicURL: "https://relay.example.org", Listen: "127.0.0.1:7374", AlertChannels: []string{"ops"}, Heartbeat: true}
}

func showcaseDiagnostics() (admin.Diagnostics, error) {
	return admin.Diagnostics{Settings: mustJSON([]workflow.Setting{
		{Key: "port", Variable: "MBX_RELAY_PORT", Value: "7374", Source: "default"},
		{Key: "public_url", Variable: "MBX_RELAY_PUBLIC_URL", Value: "https://relay.example.org", Source: "file", Origin: "/data/agentmbx.env:2"},
		{Key: "authority", Variable: "MBX_RELAY_AUTHORITY", Value: "approval", Source: "env", Origin: "MBX_RELAY_AUTHORITY", Overrides: []string{"authority in /data/agentmbx.yaml:3"}},
		{Key: "heartbeat_url", Variable: "MBX_HEARTBEAT_URL", Value: "********", Secret: true, Source: "file", Origin: "/data/agentmbx.env:5"},
	})}, nil
}

// addShowcaseHosts adds hosts with mail, a held flood, a blocked and a revoked host, and two that wait.
func (r *realRelay) addShowcaseHosts() {
	var hosts []*wiretest.Host
	for _, name := range showcaseHosts() {
		testkit.Must(r.relay.Approve(r.t.Context(), []wire.PublicKey{seededKey(name).Public()}, relay.Action{Actor: "cli:ops"}))
		hosts = append(hosts, r.enrol(name))
	}
	for i, target := range hosts[:24] {
		r.sendMany(hosts[(i+5)%len(hosts)], target, 1+24/(i+1))
		r.advance(7 * time.Minute)
	}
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

// stabilise returns the relay as a showcase. hook is the address of its alert channel.
func (r *realRelay) stabilise(hook string) showcase {
	ctx, page := r.t.Context(), admin.Paging{Limit: 100}
	pairs := []string{r.dir, "/data", hook, "chat.example.org", testkit.Must(r.local.Status(ctx)).Epoch, "3f0c7f2e-0000-4000-8000-000000000001",
		testkit.Must(r.local.Invites(ctx, page)).Items[0].ID, "5d41402abc4b"}
	for i, d := range testkit.Must(r.local.Deliveries(ctx, admin.DeliveryFilter{Paging: page})).Items {
		pairs = append(pairs, d.ID, fmt.Sprintf(alertIDs+"%04d", i))
	}
	size := testkit.Must(r.local.Backups(ctx))[0].Receipt.Bytes // it depends on the schema
	pairs = append(pairs, fmt.Sprint(":", size), ":1048576", display.Size(size), "1.0 MiB")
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
	{regexp.MustCompile(`[0-9a-f]{64}`), strings.Repeat("ab12", 16)},
	{regexp.MustCompile(`"(data|log)_bytes":\d+`), `"${1}_bytes":1048576`},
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
	return stable[admin.Overview](s)(s.Local.Overview(ctx))
}

func (s showcase) Conditions(ctx context.Context) ([]admin.Condition, error) {
	return stable[[]admin.Condition](s)(s.Local.Conditions(ctx))
}

func (s showcase) Backups(ctx context.Context) ([]backup.Entry, error) {
	return stable[[]backup.Entry](s)(s.Local.Backups(ctx))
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
