package alert_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin/alert"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

const hook = `{"type":"slack","url":"https://hooks.example/` + marker + `"}`

func TestParseSettings(t *testing.T) {
	t.Parallel()
	s, err := alert.ParseSettings([]byte(`{"channels":{"ops":`+hook+`,"mail":{"type":"smtp","host":"mail.example","from":"relay@example.com","to":["ops@example.com"]}},
		"rules":[{"kinds":["backup-failed","drill-failed"],"channels":["ops"],"quiet":"22:00-07:00","repeat":"90m"},{}],"best_effort":true}`), alert.ChannelOptions{})
	testkit.NoError(t, err)
	testkit.Equal(t, "channels", s.Channels[0].Name()+" "+s.Channels[1].Name(), "mail ops")
	testkit.EqualPrinted(t, "rules", s.Rules, []alert.Rule{{Kinds: []string{"backup-failed", "drill-failed"}, Channels: []string{"ops"}, Quiet: night, Repeat: 90 * time.Minute}, {}})
	testkit.Equal(t, "best effort", s.BestEffort, true)
	for _, none := range []string{"", "{}", `{"channels":null,"rules":null}`, `{"channels":[],"rules":{}}`} {
		s, err := alert.ParseSettings([]byte(none), alert.ChannelOptions{})
		testkit.Equal(t, none, fmt.Sprint(len(s.Channels), len(s.Rules), err), "0 0 <nil>")
	}
}

// Each error names the key and what it requires, but never repeats the value.
func TestBadSettings(t *testing.T) {
	t.Parallel()
	rule := func(r string) string { return `{"channels":{"ops":` + hook + `},"rules":[{},` + r + `]}` }
	for _, tt := range []struct{ settings, want string }{
		{`"` + marker + `"`, "settings must be key: value pairs with unique keys"},
		{`{"channels":{},"channels":{}}`, "settings must be key: value pairs with unique keys"},
		{`{"channels":{"ops":` + hook, "settings must be key: value pairs with unique keys"},
		{`{"chanels":{}}`, `unknown key "chanels"`},
		{`{"channels":["` + marker + `"]}`, "channels must map unique names to their settings"},
		{`{"channels":{"ops":{"type":"` + marker + `"}}}`, "channel ops: type must be webhook, slack, discord, telegram, ntfy or smtp"},
		{`{"best_effort":"` + marker + `"}`, "best_effort requires true or false"},
		{`{"rules":"` + marker + `"}`, "rules must be a list"},
		{rule(`"` + marker + `"`), "rule 2: settings must be key: value pairs with unique keys"},
		{rule(`{"kind":["` + marker + `"]}`), `rule 2: unknown key "kind"`},
		{rule(`{"kinds":{"a":"` + marker + `"}}`), "rule 2: kinds requires a list"},
		{rule(`{"kinds":["summary","` + marker + `"]}`), "rule 2: kinds entry 2 is not an alert kind (see docs/operate/alerts.md)"},
		{rule(`{"kinds":["test"]}`), "rule 2: kinds entry 1 is not an alert kind (see docs/operate/alerts.md)"},
		{rule(`{"channels":["` + marker + `"]}`), "rule 2: channels entry 1 is not a name in alerts.channels"},
		{rule(`{"quiet":"` + marker + `"}`), "rule 2: quiet must be a range of 24-hour UTC times, such as 22:00-07:00"},
		{rule(`{"quiet":"22:00-22:00"}`), "rule 2: quiet must be a range of 24-hour UTC times, such as 22:00-07:00"},
		{rule(`{"quiet":"22:00-24:00"}`), "rule 2: quiet must be a range of 24-hour UTC times, such as 22:00-07:00"},
		{rule(`{"quiet":"9:00-17:000"}`), "rule 2: quiet must be a range of 24-hour UTC times, such as 22:00-07:00"},
		{rule(`{"quiet":2200}`), "rule 2: quiet requires a string; put numbers and booleans in quotes"},
		{rule(`{"repeat":"` + marker + `"}`), "rule 2: repeat must be a duration from 1m to 7d"},
		{rule(`{"repeat":"59s"}`), "rule 2: repeat must be a duration from 1m to 7d"},
		{rule(`{"repeat":"169h"}`), "rule 2: repeat must be a duration from 1m to 7d"},
		{rule(`{"repeat":"-1h"}`), "rule 2: repeat must be a duration from 1m to 7d"},
	} {
		_, err := alert.ParseSettings([]byte(tt.settings), alert.ChannelOptions{})
		if err == nil || err.Error() != tt.want {
			t.Errorf("%s: got %v; want %s", tt.settings, err, tt.want)
		}
	}
}

// Accepted settings are usable, and each error has one line. The seed files resemble the
// examples in the docs.
func FuzzParseSettings(f *testing.F) {
	files, err := filepath.Glob("testdata/alerts/*.json")
	if err != nil || len(files) == 0 {
		f.Fatalf("seeds: got %d, %v; want some", len(files), err)
	}
	for _, file := range files {
		b, err := os.ReadFile(file)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(b)
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		s, err := alert.ParseSettings(b, alert.ChannelOptions{})
		if err != nil {
			errs := []error{err}
			if joined, ok := err.(interface{ Unwrap() []error }); ok {
				errs = joined.Unwrap()
			}
			for _, err := range errs {
				if text := err.Error(); text == "" || strings.ContainsAny(text, "\r\n") {
					t.Errorf("error: got %q; want one line", text)
				}
			}
			return
		}
		names := map[string]bool{}
		for _, c := range s.Channels {
			if names[c.Name()] {
				t.Errorf("channel %q: got it twice; want it once", c.Name())
			}
			names[c.Name()] = true
		}
		for _, r := range s.Rules {
			for _, name := range r.Channels {
				if !names[name] {
					t.Errorf("rule: got a channel %q; want one of the settings", name)
				}
			}
			tooOften := r.Repeat != 0 && r.Repeat < time.Minute
			if tooOften || r.Repeat > 168*time.Hour || r.Quiet.From < 0 || r.Quiet.To < 0 || r.Quiet.From >= 24*time.Hour || r.Quiet.To >= 24*time.Hour {
				t.Errorf("rule: got %+v; want times within their bounds", r)
			}
		}
	})
}

func TestSettingsInOrdinaryForms(t *testing.T) {
	home := t.TempDir()
	t.Setenv("HOME", home)
	testkit.NoError(t, os.WriteFile(filepath.Join(home, "url"), []byte("\ufeff\"https://hooks.example/x\" \r\n"), 0o600))
	s, err := alert.ParseSettings([]byte(`{"Best-Effort":"Yes","Channels":{"ops":{"Type":"Slack","URL_file":"~/url"},
		"mail":{"type":"SMTP","host":"mail.example ","port":"587","encryption":"STARTTLS","from":"r@example.com","to":"a@example.com, b@example.com"}},
		"rules":{"kinds":"Backup_Failed","channels":"OPS","quiet":"22:00 – 7:00 UTC","repeat":"2 days"}}`), alert.ChannelOptions{})
	testkit.NoError(t, err)
	testkit.Equal(t, "destinations", s.Channels[0].To()+"; "+s.Channels[1].To(), "a@example.com, b@example.com; hooks.example")
	testkit.EqualPrinted(t, "rules", s.Rules, []alert.Rule{{Kinds: []string{"backup-failed"}, Channels: []string{"ops"}, Quiet: night, Repeat: 48 * time.Hour}})
	testkit.Equal(t, "best effort", s.BestEffort, true)
}

func TestSettingsReportEveryError(t *testing.T) {
	t.Parallel()
	_, err := alert.ParseSettings([]byte(`{"typo":1,"channels":{"ops":{},"Ops":{}},
		"rules":[{"channels":"ops"},{"channels":"OPS"},{"kinds":""}]}`), alert.ChannelOptions{})
	var places []string
	for _, err := range err.(interface{ Unwrap() []error }).Unwrap() {
		place, _, _ := strings.Cut(err.Error(), ": ")
		places = append(places, place)
	}
	testkit.EqualSlices(t, "errors", places, []string{`unknown key "typo"`, "channel Ops", "channel ops", "rule 2", "rule 3"})
}
