package compat

import (
	"cmp"
	"fmt"
	"strings"
)

// The functions in this file observe a store of the 0.7.0 fixture. The fixture's
// expected.json holds their results for that release.

func (f *fixture) expectObserved(section string, got any) {
	f.t.Helper()
	want := at(f.expected, section)
	if want == nil {
		f.t.Fatalf("expected.json has no %s", section)
	}
	for _, difference := range differences(section, got, want) {
		f.t.Error(difference)
	}
}

func (f *fixture) observeLists() map[string]any {
	lists := map[string]any{}
	for name, command := range map[string]string{
		"enrolments": "enrolments list",
		"approved":   "enrolments pending --state approved",
		"rejected":   "enrolments pending --state rejected",
		"invites":    "invites list",
		"quotas":     "quotas list",
		"items":      "items list",
		"held":       "quarantine list --kind held",
		"denials":    "deny list",
	} {
		lists[name] = listAt(f.json("relay admin "+command), "items")
	}
	return lists
}

// observeRelay serves the store, and tries everything that it must allow or refuse.
func (f *fixture) observeRelay() map[string]any {
	relay := f.startRelay()
	lists, pulls, enrolments := f.observeLists(), map[string]any{}, map[string]any{}
	for host := range f.keys {
		pulls[host] = fmt.Sprint(f.pull(relay, host))
	}
	for _, host := range []string{"alpha", "expected", "waiting", "unwanted", "stolen", "late", "noisy"} {
		enrolments[host] = f.enrol(relay, host, "")
	}
	for _, host := range []string{"unwanted", "stolen", "late"} {
		enrolments[host+" with the open invite"] = f.enrol(relay, host, f.invite("open"))
	}
	for _, invite := range []string{"spent", "revoked", "open"} {
		enrolments["guest with the "+invite+" invite"] = f.enrol(relay, "guest", f.invite(invite))
	}
	enrolments["waiting with the invite's last use gone"] = f.enrol(relay, "waiting", f.invite("open"))

	pushes := map[string]any{}
	for _, name := range []string{"delivered", "over-quota"} {
		pushes[name] = f.push(relay, name)
	}
	f.run("relay admin quotas unset small --reason test --yes")
	pushes["over-quota without the quota"] = f.push(relay, "over-quota")

	for _, held := range lists["held"].([]any) {
		f.run("relay admin items release --yes --reason test beta", textAt(held, "item.seq"))
	}
	return map[string]any{
		"relay_pubkey":       at(relay.get("/v2/relay/info"), "relay_pubkey"),
		"lists":              lists,
		"pulls":              pulls,
		"enrolments":         enrolments,
		"pushes":             pushes,
		"beta_after_release": fmt.Sprint(f.pull(relay, "beta")),
	}
}

func (f *fixture) invite(name string) string {
	return strings.TrimSpace(readFile(f.t, f.dir, "invites", cmp.Or(f.backend, "store"), name))
}

func (f *fixture) enrol(relay server, host, invite string) string {
	return relay.enrol(f.keys[host], invite)
}

// push sends one of the fixture's requests from alpha, and returns the item's status
// without its explanation.
func (f *fixture) push(relay server, name string) string {
	_, body := relay.as(f.keys["alpha"]).call("POST /v2/relay/items", readFile(f.t, f.dir, "pushes", name))
	parts := strings.Split(textAt(decode(f.t, body), "results.0.status"), ":")
	return strings.Join(parts[:min(len(parts), 2)], ":")
}

func (f *fixture) observeHomes() map[string]any {
	homes := map[string]any{}
	for _, h := range f.homes() {
		homes[h.name] = map[string]any{
			"peers": listAt(h.json("peers"), "peers"),
			"sent":  listAt(h.json("sent"), "messages"),
			"inbox": f.inbox(h.name, h.mailbox),
		}
	}
	return homes
}

// observeDelivery delivers the mail that waits at the relay and in laptop's outbox.
// The returned function moves further mail.
func (f *fixture) observeDelivery() (inbox []any, sync func()) {
	relay, homes := f.startRelay(), f.homes()
	for _, h := range homes {
		h.run("relay set", relay.url())
	}
	sync = func() {
		for _, h := range homes {
			h.run("daemon --once --no-lan")
		}
	}
	// As the fixture ages, delivering the mail in the outbox takes more rounds.
	eventually(f.t, func() error {
		sync()
		if inbox = listAt(homes[1].json("inbox --all", homes[1].mailbox), "messages"); len(inbox) < len(listAt(f.expected, "studio_after_delivery")) {
			return fmt.Errorf("mail is missing from %v", inbox)
		}
		return nil
	})
	return f.inbox(homes[1].name, homes[1].mailbox), sync
}

func (f *fixture) homes() (homes []host) {
	for _, name := range []string{"laptop", "studio"} {
		s := *f.sandbox
		s.env = []string{"HOME=" + f.dir, "MBX_HOME=" + name}
		homes = append(homes, host{&s, name, name + "-agent"})
	}
	return homes
}
