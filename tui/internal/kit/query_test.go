package kit

import (
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/display"
)

var (
	now       = time.Date(2026, 3, 4, 15, 0, 0, 0, time.UTC)
	everyName = Grammar{Fields: []string{"from", "to", "host", "actor", "kind", "since", "until"}, Kinds: []string{"held", "refused"}}
)

func TestGrammar(t *testing.T) {
	for _, tt := range []struct {
		spellings []string
		want      Query
	}{
		{[]string{"from:a to:b", "Sender:a  TARGET:'b'"}, Query{From: "a", To: "b"}},
		{[]string{"actor:token:ops", "by:token:ops"}, Query{Actor: "token:ops"}},
		{[]string{"held", "kind:Held", "state:held", "op:held"}, Query{Kind: "held"}},
		{[]string{"until:2h", "older:2h", "until:2 hours ago", "until:today 13:00"}, Query{Until: now.Add(-2 * time.Hour)}},
		{[]string{"receipt:1 x", "id:receipt:1 x"}, Query{Terms: []string{"receipt:1", "x"}}},
	} {
		for _, text := range tt.spellings {
			if got, err := everyName.Parse(text, now); err != nil || !reflect.DeepEqual(got, tt.want) {
				t.Errorf("%q: got %+v, %v; want %+v", text, got, err, tt.want)
			}
		}
	}
	for _, text := range []string{"from:", "kind:red", "since:then", "until:"} {
		if _, err := everyName.Parse(text, now); !IsFilterError(err) {
			t.Errorf("%q: got %v; want it rejected", text, err)
		}
	}
	if got, _ := (Grammar{}).Parse("from:a held", now); !slices.Equal(got.Terms, []string{"from:a", "held"}) {
		t.Errorf("got %+v; want unsupported fields as terms", got)
	}
}

func FuzzGrammar(f *testing.F) {
	f.Add("hold since:12h until:2027-01-05T06:00")
	f.Add("since: until:-1h a  b")
	f.Fuzz(func(t *testing.T, text string) {
		q, err := everyName.Parse(text, now)
		if !everyName.HasField(text) && (err != nil || len(q.Terms) != len(strings.Fields(text))) {
			t.Errorf("%q is plain text, but was parsed as %+v, %v", text, q, err)
		}
	})
}

func TestShortTimes(t *testing.T) {
	e := Env{Now: now}
	for got, want := range map[string]string{
		display.ShortDuration(59 * time.Second): "59s", display.ShortDuration(61 * time.Second): "1m01s", display.ShortDuration(3700 * time.Second): "1h01m", display.ShortDuration(25 * time.Hour): "1d01h",
		e.Ago(now.Add(90 * time.Second)): "in 1m30s", e.Ago(now.Add(-90 * time.Second)): "1m30s ago", e.Ago(time.Time{}): "never",
	} {
		if got != want {
			t.Errorf("got %q; want %q", got, want)
		}
	}
}
