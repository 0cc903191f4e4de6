package screens

import (
	"strings"
	"testing"
	"time"

	"github.com/charmbracelet/x/exp/golden"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/tui/internal/kit"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// A night with a burst of rejections and three hours of downtime.
func TestStatsCharts(t *testing.T) {
	t.Parallel()
	clock := time.Date(2026, 3, 4, 15, 6, 7, 0, time.UTC)
	v := statsView{period: statsPeriods[0]}
	for i := range int64(289) {
		b := relay.StatsBucket{At: clock.Add(time.Duration(i-288) * 5 * time.Minute), Minutes: 5}
		if i < 180 || i >= 216 {
			b.UpMinutes, b.Values = 5, &store.Stats{Accepted: i % 96 * 200, Acked: min(i%96, 50) * 200, Depth: i, DiskUsed: i << 20}
		}
		if i == 170 {
			b.Values.Rejected = 1
		}
		v.report.Buckets = append(v.report.Buckets, b)
		v.report.Total.Add(b)
	}
	var drawn []string
	for _, size := range [][2]int{{80, 19}, {60, 12}} {
		w, h := size[0], size[1]
		view := strings.Join(statsLines(kit.Env{Width: w, Height: h}, kit.Detail[statsView]{Value: v}), "\n")
		drawn = append(drawn, view, widget.ToASCII(view))
	}
	golden.RequireEqual(t, []byte(strings.Join(drawn, "\n\n")+"\n"))
}
