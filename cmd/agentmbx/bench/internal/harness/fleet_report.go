package harness

import (
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
)

// Figure is one measurement of -fleet.
type Figure struct {
	Phase string  `json:"phase"`
	Name  string  `json:"name"`
	Value float64 `json:"value"`
	Unit  string  `json:"unit,omitempty"`
	Limit float64 `json:"limit,omitempty"` // the most that meets the target on SQLite; 0 if there is none
	Least float64 `json:"least,omitempty"` // like Limit, for a figure that should be high
}

func elapsed(name string, since time.Time) Figure {
	return Figure{Name: name, Value: time.Since(since).Seconds(), Unit: "s"}
}

func (f Figure) format(value float64) string {
	number := fmt.Sprintf("%.3g", value)
	if value >= 100 {
		number = humanize.Comma(int64(math.Round(value)))
	}
	return strings.TrimSpace(number + " " + f.Unit)
}

func (f Figure) verdict() string {
	switch {
	case f.Least > 0 && f.Value < f.Least:
		return f.format(f.Least) + ": missed"
	case f.Least > 0:
		return f.format(f.Least) + ": met"
	case f.Limit == 0:
		return ""
	case f.Value > f.Limit:
		return f.format(f.Limit) + ": missed"
	}
	return f.format(f.Limit) + ": met"
}

// record adds figures of the present phase to the report. It also prints them at once, so that
// a run that fails or is interrupted still has results.
func (r *fleetRun) record(figures ...Figure) {
	for _, f := range figures {
		f.Phase = r.phase
		r.report.Fleet = append(r.report.Fleet, f)
		line := fmt.Sprintf("%s: %s: %s", f.Phase, f.Name, f.format(f.Value))
		if f.verdict() != "" {
			line += " (target " + f.verdict() + ")"
		}
		fmt.Fprintln(r.progress, line)
	}
}

func (r *Report) writeFleet(b *strings.Builder) {
	b.WriteString("\n| Phase | Figure | Value | Target on SQLite |\n|---|---|--:|---|\n")
	for _, f := range r.Fleet {
		fmt.Fprintf(b, "| %s | %s | %s | %s |\n", f.Phase, f.Name, f.format(f.Value), f.verdict())
	}
}
