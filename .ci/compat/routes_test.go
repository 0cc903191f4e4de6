package compat

import (
	"fmt"
	"net/http"
	"path/filepath"
	"strings"
	"testing"
)

// TestRoutes calls every route of the release, as listed in testdata/routes.txt. A route
// exists if its response differs from the response to an unknown path.
func TestRoutes(t *testing.T) {
	t.Parallel()
	routes := strings.Split(strings.TrimSpace(readFile(t, "testdata/routes.txt")), "\n")
	requireKept(t, len(routes), func(b build) set {
		f, found := newFixture(t, b), set{}
		f.env = append(f.env, openMetrics)
		f.run("init --name fresh")
		f.run("pair") // without a token or a LAN peer, the daemon has no routes
		issuer := f.startIssuer()
		servers := map[string]server{
			"relay":    f.startRelay().as(f.keys["alpha"]),
			"admin":    {t: t, addr: "localhost", socket: filepath.Join(f.dir, "relay/admin.sock")},
			"lan":      f.startDaemon(),
			"issuer":   issuer,
			"hosted":   newSandbox(t, b).startHosted(issuer),
			"evidence": newSandbox(t, b).startEvidence(),
		}
		for _, line := range routes {
			name, route, _ := strings.Cut(line, " ")
			status, body := servers[name].call(route, "")
			unknownStatus, unknownBody := servers[name].call(route+"-unknown", "")
			likeUnknown := status == unknownStatus && body == strings.ReplaceAll(unknownBody, "-unknown", "")
			if status == http.StatusMethodNotAllowed || likeUnknown {
				t.Logf("%s: %s: %d %s", b.name, line, status, body)
				continue
			}
			found["route "+line] = true
		}
		return found
	})
}

// TestResponses compares the status and JSON fields of protocol responses, most of which
// are written without struct tags.
func TestResponses(t *testing.T) {
	t.Parallel()
	requireKept(t, 120, func(b build) set {
		f, found := newFixture(t, b), set{}
		record := func(s server, route, body string) any {
			status, text := s.call(route, body)
			v := decode(t, text)
			found.addFields(fmt.Sprintf("%s: %d: JSON ", route, status), v)
			return v
		}
		relay := f.startRelay()
		alpha, gamma := relay.as(f.keys["alpha"]), relay.as(f.keys["gamma"])
		record(relay, "GET /healthz", "")
		record(relay, "GET /v2/relay/items", "")
		record(relay, "POST /v1/relay/challenge", fmt.Sprintf(`{"host":"alpha","pubkey":%q}`, alpha.signer.Pubkey))
		record(alpha, "GET /v2/relay/info", "")
		record(alpha, "GET /v1/relay/enc-key?host=studio", "")
		record(alpha, "GET /v2/relay/enc-key?host=studio", "")
		record(alpha, "GET /v2/relay/items?epoch=stale", "")
		record(alpha, "GET /v1/relay/messages", "")
		page := record(alpha, "GET /v2/relay/items", "")
		record(gamma, "POST /v2/relay/items", fmt.Sprintf(`{"items":[{"kind":"envelope","item_id":%q,"targets":[{"host_pubkey":%q,"wire_b64":%q}]}]}`,
			at(page, "items.0.item_id"), alpha.signer.Pubkey, at(page, "items.0.wire_b64")))
		record(gamma, "POST /v1/relay/messages", `{"envelopes":[]}`)
		record(gamma, "POST /v1/relay/messages", `{"envelopes":[{}]}`)
		record(alpha, "POST /v2/relay/ack", `{"epoch":"stale","through":0}`)
		for _, through := range []any{-1, at(page, "last_seq")} {
			record(alpha, "POST /v2/relay/ack", fmt.Sprintf(`{"epoch":%q,"through":%v}`, at(page, "epoch"), through))
		}
		record(alpha, "POST /v1/relay/ack", `{"cursor":0}`)
		record(newSandbox(t, b).startRelay(), "GET /readyz", "")

		f.run("init --name fresh")
		lan := f.startDaemon()
		f.run("pair")
		record(lan, "GET /v1/status", "")
		record(lan, "GET /v1/pair/hello", "")
		record(lan, "POST /v1/rotate", `{"records":[{}]}`)
		record(lan, "POST /v2/envelopes", `{"envelopes":[]}`)
		return found
	})
}
