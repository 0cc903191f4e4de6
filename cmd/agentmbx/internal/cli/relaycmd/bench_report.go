package relaycmd

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"sync"
	"text/tabwriter"
	"time"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/load"
	"github.com/agentmbx/agentmbx/relay/util/display"
)

// benchDisplay shows the progress of a load test. On a terminal it overwrites one line.
// Elsewhere it prints new lines, less often.
type benchDisplay struct {
	w         io.Writer
	overwrite bool
	interval  time.Duration

	mu    sync.Mutex
	width int // length of the progress line on screen
}

func newBenchDisplay(w io.Writer) *benchDisplay {
	d := &benchDisplay{w: w, overwrite: cmdutil.IsTerminal(w), interval: 5 * time.Second}
	if d.overwrite {
		d.interval = time.Second
	}
	return d
}

// printLine prints a line that progress updates do not overwrite.
func (d *benchDisplay) printLine(text string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.clearProgress()
	fmt.Fprintln(d.w, cmdutil.Printable(text))
}

func (d *benchDisplay) showProgress(p load.Progress) {
	d.mu.Lock()
	defer d.mu.Unlock()
	text := benchProgressText(p)
	switch {
	case d.overwrite:
		fmt.Fprintf(d.w, "\r%-*s", d.width, text)
		d.width = len(text)
	case p.Phase != "enrol" || p.Hosts == p.Of: // avoid a line for each enrolled host
		fmt.Fprintln(d.w, text)
	}
}

func (d *benchDisplay) clearProgress() {
	if d.width > 0 {
		fmt.Fprintf(d.w, "\r%*s\r", d.width, "")
		d.width = 0
	}
}

func (d *benchDisplay) finish() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.clearProgress()
}

func benchProgressText(p load.Progress) string {
	if p.Phase == "enrol" {
		return fmt.Sprintf("enrolled %d of %s", p.Hosts, display.Plural(p.Of, "host"))
	}
	text := fmt.Sprintf("%-7s %5ds  %8.0f items/s  push p99 %s  %d accepted, %d in flight", p.Phase, int(p.Elapsed.Seconds()), p.Rate, display.Millis(p.P99), p.Items, p.UnderWay)
	if p.Refused > 0 {
		text += fmt.Sprintf(", %d rejected", p.Refused)
	}
	if p.Faults > 0 {
		text += fmt.Sprintf(", %d FAULTS", p.Faults)
	}
	if p.Outage {
		text += ", no response"
	}
	return text
}

// printBench prints a report as text.
func printBench(out io.Writer, p load.Report) error {
	var b strings.Builder
	l, m, t := p.Load, p.Measured, p.Totals
	fmt.Fprintf(&b, "%s\n\n", p.Headline)
	fmt.Fprintf(&b, "relay     %s, key %s\n", p.Relay.URL, p.Relay.Fingerprint)
	fmt.Fprintf(&b, "load      %s, %s, %d-byte bodies (%d sealed), %d per push, %s\n",
		display.Plural(l.Senders, "sender"), display.Plural(l.Targets, "target"), l.Size, l.WireSize, l.Batch, benchLoopText(l))
	fmt.Fprintf(&b, "measured  %.1f s: %.1f items/s, %.2f MB/s, %.1f requests/s, %.1f pulled/s\n\n", m.Seconds, m.ItemsPerS, m.MBPerS, m.RequestsPerS, m.PulledPerS)

	w := tabwriter.NewWriter(&b, 0, 8, 2, ' ', tabwriter.AlignRight)
	fmt.Fprintln(w, "ms\tp50\tp95\tp99\tmax\tcount\t")
	for _, row := range []struct {
		name string
		q    load.Quantiles
	}{{"push", p.Latency.Push}, {"pull", p.Latency.Pull}, {"delivery", p.Latency.Delivery}, {"end to end", p.Latency.EndToEnd}} {
		if row.q.Count > 0 {
			fmt.Fprintf(w, "%s\t%.2f\t%.2f\t%.2f\t%.2f\t%d\t\n", row.name, row.q.P50, row.q.P95, row.q.P99, row.q.Max, row.q.Count)
		}
	}
	_ = w.Flush() // writing to a strings.Builder cannot fail

	fmt.Fprintf(&b, "\nitems     %d pushed, %d accepted, %d already stored, %d pulled, %d acked\n", t.Pushed, t.Accepted, t.Duplicates, t.Pulled, t.Acked)
	fmt.Fprintf(&b, "wrong     %d lost, %d duplicated, %d unanswered\n", t.Lost, t.Duplicated, t.Unanswered)
	for _, f := range p.Faults {
		fmt.Fprintf(&b, "fault     %s: %d %s (%s)\n", f.Name, f.Count, f.Text, strings.Join(f.Examples, ", "))
	}
	for _, n := range slices.Sorted(maps.Keys(p.RefusedItems)) {
		fmt.Fprintf(&b, "refused   %s: %s\n", display.Plural(p.RefusedItems[n], "item"), n)
	}
	for _, n := range slices.Sorted(maps.Keys(p.RefusedCalls)) {
		fmt.Fprintf(&b, "refused   %s: %s\n", display.Plural(p.RefusedCalls[n], "request"), n)
	}
	for _, x := range p.Limited {
		fmt.Fprintf(&b, "limited   %s rejected %d", x.Limit, x.Count)
		switch {
		case x.Want > 0:
			fmt.Fprintf(&b, ": start the relay with %s=%d", x.Variable, x.Want)
		case x.Variable != "":
			fmt.Fprintf(&b, ": start the relay with a higher %s", x.Variable)
		}
		b.WriteByte('\n')
	}
	if m.Behind > 0 {
		fmt.Fprintf(&b, "behind    %s but not pushed: --rate is too high for the relay or this machine\n", display.PluralOf(m.Behind, "item was due", "items were due"))
	}
	if o := p.Outages; o.CallsLost > 0 {
		fmt.Fprintf(&b, "outages   %d, %.1f s in total, longest %.1f s; %s got no response, %s\n", o.Count, o.Seconds, o.LongestS, display.Plural(o.CallsLost, "request"), display.PluralOf(t.Retries, "retry", "retries"))
	}
	empty := "their queues are empty"
	if !p.Left.Empty {
		empty = "their queues may hold mail"
	}
	fmt.Fprintf(&b, "left      %s, %s; see: agentmbx relay admin hosts list --text %s\n", display.Plural(p.Left.Hosts, "enrolment"), empty, p.Left.Prefix)
	_, err := io.WriteString(out, display.Lines(b.String()))
	return err
}

func benchLoopText(l load.Load) string {
	if l.Rate > 0 {
		return fmt.Sprintf("scheduled at %g items/s (open loop)", l.Rate)
	}
	return "each push after the previous response (closed loop)"
}
