package logtext

//test:package race

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/drill"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func TestSummary(t *testing.T) {
	t.Parallel()
	longDrill := drill.Receipt{Type: "relay-drill", File: "/backups/a.db", Passed: true, RPO: 60, RTO: 2,
		Checks: []backup.Check{{Name: "hash", OK: true, Text: strings.Repeat("long ", 2000)}}}
	drillJSON, err := json.Marshal(longDrill)
	if err != nil {
		t.Fatal(err)
	}
	from, to := wire.PublicKey{1}, wire.PublicKey{2}
	const notAnObject = "no summary: the entry is not a JSON object"
	for _, tt := range []struct{ in, by, text string }{
		{string(drillJSON), "", "passed: 1 check; the backup is 1m0s old and took 2s to restore · a.db"},
		{`{"type":"relay-drill","file":"a.db","checks":[{"name":"hash"}]}`, "", "failed: 1 of 1 check: hash · a.db"},
		{`{"type":"relay-backup","file":"/b/a.db","bytes":2048,"items":3,"sha256":"cd34"}`, "", "2.0 KiB, 3 items · a.db"},
		{`{"v":1,"type":"relay-hold","at":"2026-03-04T15:06:07.000Z","actor":"cli:ann","reason":"","items":[{},{}]}`, "cli:ann", "items: 2"},
		{`{"actor":"a","reason":"floods","host":{"key":"AAE=","fingerprint":"24d0-63b9","name":"archive"},"denial":{"id":5,"host_fp":"24d0-63b9","reason":"floods"}}`, "a", "floods · archive 24d0-63b9"},
		{`{"denial":{"host_fp":"24d0-63b9","client_id":"c1"}}`, "", "24d0-63b9 c1"},
		{`{"file":"/data/a.db","n":70,"verified":true,"asked_by":"tui:ann"}`, "tui:ann", "a.db · n=70 · verified=true"},
		{`{"at":"x","expired":{"envelope":3,"receipt":1},"notices":3,"skipped":{"over_cap":0}}`, "", "expired: 4 · notices=3"},
		{`{"type":"relay-future","actor":"a","reason":"why","change":{"name":"x","on":true,"limits":{"items":5,"bytes":9},"tags":["a","b"],"hosts":[{"name":"h"}]}}`,
			"a", "why · name=x · on=true · limits: items=5, bytes=9 B · tags: a, b · hosts: h"},
		{`{"actor":"a","items":9,"groups":"` + strings.Repeat("x", summaryBytes) + `"}`, "a", "items=9"},
		{fmt.Sprintf(`{"items":2,"groups":[{"target":"%s","sender":"%s"}]}`, to, from), "", "items=2 · groups: " + from.Fingerprint() + " to " + to.Fingerprint()},
		{`{"type":"relay-token-create","change":{"name":"ci","read_only":true,"created_by":"a","expires_at":"2027-01-05T06:00:00.123Z"}}`, "", "name=ci · read_only=true · expires_at=2027-01-05T06:00:00Z"},
		{`{"type":"relay-condition-end","id":"disk-low","cause":"x","since":"2027-01-05T01:00:00Z","until":"2027-01-05T06:00:00Z"}`, "", "disk-low · ended after 5 hours"},
		{`{"type":"relay-restore","source":"/b/a.db","sha256":"cd34","taken_at":"2027-01-05T01:00:00Z","after":{"items":1},"newer_mail":2,"warnings":["w"]}`,
			"", "a.db · taken 2027-01-05T01:00:00Z · 1 item · 2 items newer than the backup · w"},
		{`{}`, "", ""}, {`[1]`, "", notAnObject}, {`{"a":`, "", notAnObject}, {`{"host":null,"x":{"name":[]}}`, "", ""},
	} {
		if by, text := Summarise([]byte(tt.in)); by != tt.by || text != tt.text {
			t.Errorf("%.200s:\ngot  %.200q by %q\nwant %q by %q", tt.in, text, by, tt.text, tt.by)
		}
	}
}

// A summary never contains raw JSON. Any brace must come from one of the entry's strings.
func FuzzSummary(f *testing.F) {
	f.Add(`{"change":{"a":[{"b":1}],"c":{"d":{"e":{"f":{"g":null}}}}}}`)
	f.Add(`{"type":"relay-drill","checks":[{}],"":[[],[1]]}`)
	f.Fuzz(func(t *testing.T, raw string) {
		_, text := Summarise([]byte(raw))
		if !strings.Contains(raw, `\`) && strings.Contains(text, `{"`) {
			t.Errorf("got raw JSON: %s", text)
		}
	})
}
