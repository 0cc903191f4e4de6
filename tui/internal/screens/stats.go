package screens

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/input"
	"github.com/agentmbx/agentmbx/tui/internal/kit"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// statsPeriod is a period that the stats screen can show.
type statsPeriod struct {
	name         string
	length, step time.Duration
	layout       string // time format for the axis
}

var statsPeriods = []statsPeriod{
	{"24h", 24 * time.Hour, 5 * time.Minute, "15:04"},
	{"30d", 30 * 24 * time.Hour, time.Hour, "Jan 2"},
	{"1h", time.Hour, time.Minute, "15:04"},
}

// statsPeriodIndex returns the period of a typed duration, 0 for "", or -1.
func statsPeriodIndex(text string) int {
	length, err := input.Duration(cmp.Or(text, statsPeriods[0].name), 0)
	return slices.IndexFunc(statsPeriods, func(p statsPeriod) bool { return err == nil && p.length == length })
}

func checkStatsPeriod(text string) error {
	if statsPeriodIndex(text) < 0 {
		return errors.New("the period must be 1h, 24h or 30d")
	}
	return nil
}

type statsView struct {
	period statsPeriod
	report relay.StatsReport
}

func newStats(arg string) kit.Screen {
	var modes []string
	for i := range statsPeriods {
		modes = append(modes, statsPeriods[(statsPeriodIndex(arg)+i)%len(statsPeriods)].name)
	}
	return kit.NewDetail(kit.DetailSpec[statsView]{
		Title: "Stats", Modes: modes, Lines: statsLines,
		Unframed: func(string) bool { return true }, // an hour by the minute needs all of 80 columns
		Fetch: func(ctx context.Context, e kit.Env, mode string) (v statsView, err error) {
			v.period = statsPeriods[statsPeriodIndex(mode)]
			v.report, err = e.Service.Stats(ctx, admin.StatsFilter{LastSeconds: int64(v.period.length.Seconds()), StepSeconds: int64(v.period.step.Seconds())})
			return v, err
		},
	})
}

// statsSeries are the charts, from top to bottom.
var statsSeries = []struct {
	name   string
	value  func(store.Stats) int64
	format func(int64) string
	gauge  bool // display the peak instead of the sum
}{
	{"accepted", func(s store.Stats) int64 { return s.Accepted }, shortCount, false},
	{"acked", func(s store.Stats) int64 { return s.Acked }, shortCount, false},
	{"rejected", func(s store.Stats) int64 { return s.Rejected }, shortCount, false},
	{"expired", func(s store.Stats) int64 { return s.Expired }, shortCount, false},
	{"max depth", func(s store.Stats) int64 { return s.Depth }, shortCount, true},
	{"max disk", func(s store.Stats) int64 { return s.DiskUsed }, display.Size, true},
}

// statsLabelWidth is the width of the names and figures to the left of the charts.
const statsLabelWidth = 19

// shortCount formats n in at most 7 cells.
func shortCount(n int64) string {
	switch {
	case n >= 1e9:
		return fmt.Sprintf("%.1fG", float64(n)/1e9)
	case n >= 1e6:
		return fmt.Sprintf("%.1fM", float64(n)/1e6)
	}
	return humanize.Comma(n)
}

func statsLabel(name, figure string) string {
	return name + widget.FitRight(figure, statsLabelWidth-1-len(name)) + " "
}

// statsLines draws a caption, the six charts and their common time axis.
func statsLines(e kit.Env, d kit.Detail[statsView]) []string {
	w, h := e.Width, e.Height
	v, cells := d.Value, max(1, w-statsLabelWidth)
	columns, step := chartColumns(v.report.Buckets, v.period.step, cells)
	if len(columns) == 0 {
		return []string{"no data"}
	}
	repeat := max(1, cells/len(columns))
	height := max(1, (h-3)/len(statsSeries))
	caption := fmt.Sprintf("last %s · %s per bar · UTC", v.period.name, display.Duration(step))
	if hasDowntime(v.report.Total) {
		caption += " · × relay down, ~ partly down"
	}
	lines := []string{e.Theme.Faint(widget.Truncate(caption, w))}
	for _, series := range statsSeries {
		values := make([]int64, len(columns))
		for i, b := range columns {
			values[i] = -1
			if b.Values != nil {
				values[i] = series.value(*b.Values)
			}
		}
		figure := "-"
		if total := v.report.Total.Values; total != nil {
			figure = series.format(series.value(*total))
		}
		labels := []string{e.Theme.Strong(statsLabel(series.name, figure))}
		if peak := slices.Max(values); peak > 0 && !series.gauge {
			labels = append(labels, e.Theme.Faint(statsLabel("  peak", series.format(peak))))
		}
		for i, bars := range widget.BarChart(values, slices.Max(values), height, repeat) {
			label := strings.Repeat(" ", statsLabelWidth)
			if i < len(labels) {
				label = labels[i]
			}
			lines = append(lines, widget.TruncateStyled(label+e.Theme.Chart(bars), w))
		}
	}
	for _, line := range timeAxis(columns, repeat, v.period.layout) {
		lines = append(lines, e.Theme.Faint(widget.Truncate(strings.Repeat(" ", statsLabelWidth)+line, w)))
	}
	return lines
}

// chartColumns merges buckets into at most n columns, if a step of up to 24 buckets
// allows it. Columns start at multiples of their step, so they do not shift on refresh.
func chartColumns(buckets []relay.StatsBucket, bucketStep time.Duration, n int) (columns []relay.StatsBucket, step time.Duration) {
	for _, factor := range []time.Duration{1, 2, 3, 4, 6, 12, 24} {
		columns, step = nil, factor*bucketStep
		for _, b := range buckets {
			if at := b.At.Truncate(step); len(columns) == 0 || !columns[len(columns)-1].At.Equal(at) {
				columns = append(columns, relay.StatsBucket{At: at})
			}
			columns[len(columns)-1].Add(b)
		}
		if len(columns) <= n {
			break
		}
	}
	return columns, step
}

func hasDowntime(b relay.StatsBucket) bool { return b.UpMinutes+b.MinutesBeforeStore < b.Minutes }

// timeAxis draws a line that marks the columns with downtime, and the times below it.
func timeAxis(columns []relay.StatsBucket, repeat int, layout string) []string {
	const labelCells = 10 // minimum distance between labels
	var axis, times string
	for i, b := range columns {
		mark := "─"
		switch {
		case b.MinutesBeforeStore == b.Minutes:
			mark = " "
		case b.Values == nil:
			mark = "×"
		case hasDowntime(b):
			mark = "~"
		}
		axis += strings.Repeat(mark, repeat)
		label := "│" + b.At.Format(layout)
		if at := i * repeat; at >= widget.Width(times) && at+widget.Width(label) <= len(columns)*repeat {
			times = widget.Fit(times, at) + widget.Fit(label, labelCells)
		}
	}
	return []string{axis, strings.TrimRight(times, " ")}
}
