package offsite

import "testing"

func TestDescribeMachines(t *testing.T) {
	own := writer{ID: "20260301T120000.000Z-ABCDEFGH", Host: "web-1", Place: `web-1 7 "/srv/old"`}
	for _, c := range []struct {
		name       string
		other      writer
		want, that string
	}{
		{"two machines", writer{ID: "20260302T120000.000Z-ABCDEFGH", Host: "web-2", Place: `web-2 7 "/srv/new"`},
			`on "web-1" since 2026-03-01T12:00:00.000Z`, `on "web-2" since 2026-03-02T12:00:00.000Z`},
		{"one machine", writer{Host: "web-1", Place: `web-1 8 "/srv/new"`},
			`on "web-1" in the folder "old" since 2026-03-01T12:00:00.000Z`, `on "web-1" in the folder "new"`},
		{"no marker", writer{}, `on "web-1" since 2026-03-01T12:00:00.000Z`, "on an unknown machine"},
	} {
		if got, other := describeMachines(own.machine(), c.other.machine()); got != c.want || other != c.that {
			t.Errorf("%s: got %q and %q; want %q and %q", c.name, got, other, c.want, c.that)
		}
	}
}
