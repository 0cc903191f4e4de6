package screens

import (
	"slices"

	"github.com/dustin/go-humanize"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/tui/internal/kit"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// drawMail draws the panel that shows whether mail is moving.
func (m overview) drawMail(w, h int) []string {
	v, inner := m.data, m.Sized(w, h).Inside()
	panel := m.Panel("Mail, last hour")
	panel.Position = ":stats"
	in, out := m.series(func(s store.Stats) int64 { return s.Accepted }), m.series(func(s store.Stats) int64 { return s.Acked })
	if v.statsErr != nil {
		panel.Title, panel.Position, in, out = "Mail, last 10 minutes", "", v.Activity.Accepted, v.Activity.Pulled
		panel.Note = "no history: " + v.statsErr.Error()
	}
	queued := "nothing is queued"
	if n := v.Totals.Items - v.Totals.Held; n > 0 {
		queued = humanize.Comma(n) + " queued"
	}
	if !v.Oldest.IsZero() {
		queued += ", the oldest for " + m.Age(v.Oldest)
	}
	others := display.Plural(v.Totals.Enrolments, "host")
	if v.Backend == admin.BackendPostgreSQL {
		others += " · " + display.Plural(v.Replicas, "replica")
	}
	if v.Totals.Held > 0 {
		others = humanize.Comma(v.Totals.Held) + " held · " + others
	}
	lines := drawFlows(inner.Sized(inner.Width, inner.Height-2), in, out)
	lines = append(lines, widget.Truncate(queued, inner.Width), m.Theme.Faint(widget.Truncate(others, inner.Width)))
	return panel.Draw(panel.Padded(lines), w, h)
}

// series returns a value for each minute of the last hour.
func (m overview) series(value func(store.Stats) int64) []int64 {
	var values []int64
	for _, b := range m.data.lastHour.Buckets {
		n := int64(0)
		if b.Values != nil {
			n = value(*b.Values)
		}
		values = append(values, n)
	}
	return values[max(0, len(values)-60):]
}

// drawFlows draws the charts of accepted and delivered items on one scale, each with its total.
func drawFlows(e kit.Env, in, out []int64) (lines []string) {
	const labelCells, totalCells = 4, 8
	cells := max(1, e.Width-labelCells-totalCells)
	flows := [][]int64{resample(in, cells), resample(out, cells)}
	peak := slices.Max(slices.Concat(flows...))
	for i, total := range []int64{sum(in), sum(out)} {
		bars := widget.BarChart(flows[i], peak, max(1, e.Height/2), 1)
		for row, chart := range bars {
			label, figure := "", ""
			if row == len(bars)-1 {
				label, figure = []string{"in", "out"}[i], shortCount(total)
			}
			lines = append(lines, e.Theme.Faint(widget.Fit(label, labelCells))+e.Theme.Chart(chart)+e.Theme.Strong(widget.FitRight(figure, totalCells)))
		}
	}
	return lines
}

// resample returns n values, each in proportion to the average of its part of values. The parts
// differ in length, so sums would draw a steady flow as a jagged one.
func resample(values []int64, n int) []int64 {
	const precision = 1000
	columns := make([]int64, n)
	for i := range columns {
		from := i * len(values) / n
		if part := values[from:min(len(values), max(from+1, (i+1)*len(values)/n))]; len(part) > 0 {
			columns[i] = sum(part) * precision / int64(len(part))
		}
	}
	return columns
}

func sum(values []int64) (total int64) {
	for _, n := range values {
		total += n
	}
	return total
}
