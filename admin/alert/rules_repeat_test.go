package alert

import (
	"testing"
	"time"
)

func TestFurtherHostOrRestoreWaitsOnlyForAChosenRepeat(t *testing.T) {
	for _, c := range []struct {
		name, kind string
		rules      []Rule
		want       time.Duration
	}{
		{"no rules", KindHostAway, nil, time.Minute},
		{"a rule without a repeat", KindHostAway, []Rule{{}}, time.Minute},
		{"a rule with one", KindHostAway, []Rule{{Repeat: time.Hour}}, time.Hour},
		{"a restore", KindRestored, nil, time.Minute},
		{"another kind", KindDiskLow, []Rule{{}}, time.Hour},
	} {
		if got, _ := (Settings{Rules: c.rules}).ruleFor(c.kind, "ops"); got.Repeat != c.want {
			t.Errorf("%s: got %s; want %s", c.name, got.Repeat, c.want)
		}
	}
}
