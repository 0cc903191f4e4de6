package harness

import (
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/dustin/go-humanize"
)

// Report is the result of a run, as -json prints it.
type Report struct {
	Machine   string      `json:"machine"`
	Senders   int         `json:"senders"`
	ItemBytes int         `json:"item_bytes"`
	Rounds    int         `json:"rounds"`
	WindowS   float64     `json:"window_s"`
	Presigned bool        `json:"presigned"`
	Quick     bool        `json:"quick"`
	Replicas  bool        `json:"replicas"` // PostgreSQL is compared with SQLite
	Rows      []Row       `json:"rows"`
	Idle      *Idle       `json:"idle,omitempty"`
	Memory    []Overload  `json:"memory,omitempty"`
	Turns     []Turns     `json:"turns,omitempty"`
	Work      []Work      `json:"work,omitempty"`
	WakeUps   []WakeUps   `json:"wake_ups,omitempty"`
	Fleet     []Figure    `json:"fleet,omitempty"`
	Backups   []BackupRow `json:"backups,omitempty"`
	Notes     []string    `json:"notes"`
}

// Row is one server under one load. Latencies and CPU times are medians over rounds.
type Row struct {
	Load         string  `json:"load"`
	Server       string  `json:"server"`
	ItemsPerS    Spread  `json:"items_per_s"`
	Ratio        *Spread `json:"ratio,omitempty"` // items/s of the load's first row, divided by this row's; the inverse with -replicas
	P50          float64 `json:"p50_ms"`
	P99          float64 `json:"p99_ms"`
	ServerCPU    float64 `json:"server_cpu_us_per_item"`
	ClientCPU    float64 `json:"client_cpu_us_per_item"`
	DatabaseCPU  float64 `json:"database_cpu_us_per_item,omitempty"`
	PeakMiB      int64   `json:"peak_mib"`     // resident memory of the server, or of its largest replica
	Acknowledged int64   `json:"acknowledged"` // items in all rounds
	Stored       int64   `json:"stored"`
}

// Spread summarises a value over rounds.
type Spread struct {
	Median float64 `json:"median"`
	Min    float64 `json:"min"`
	Max    float64 `json:"max"`
}

// Idle is the cost of open long polls.
type Idle struct {
	Polls      int     `json:"polls"`
	Seconds    float64 `json:"seconds"`
	CPUPercent float64 `json:"cpu_percent"` // of one core
	MiB        int64   `json:"mib"`
	WithoutMiB int64   `json:"without_mib"` // before the polls
}

func spread(rounds int, value func(round int) float64) Spread {
	v := make([]float64, rounds)
	for i := range v {
		v[i] = value(i)
	}
	slices.Sort(v)
	return Spread{Median: (v[(rounds-1)/2] + v[rounds/2]) / 2, Min: v[0], Max: v[rounds-1]}
}

func summarise(s []sample) Row {
	r := Row{
		ItemsPerS: spread(len(s), func(i int) float64 { return s[i].rate }),
		P50:       spread(len(s), func(i int) float64 { return s[i].p50 }).Median,
		P99:       spread(len(s), func(i int) float64 { return s[i].p99 }).Median,
		ServerCPU: spread(len(s), func(i int) float64 { return s[i].serverCPU }).Median,
		ClientCPU: spread(len(s), func(i int) float64 { return s[i].clientCPU }).Median,

		DatabaseCPU: spread(len(s), func(i int) float64 { return s[i].databaseCPU }).Median,
	}
	for _, round := range s {
		r.Acknowledged += round.acknowledged
		r.Stored += round.stored
	}
	return r
}

// addNote adds a sentence below the table, once.
func (r *Report) addNote(text string) {
	if !slices.Contains(r.Notes, text) {
		r.Notes = append(r.Notes, text)
	}
}

func (r *Report) writeRows(b *strings.Builder) {
	fmt.Fprintf(b, "%d senders, each with its own target, send items of %s bytes over loopback and share the cores with the server.\n", r.Senders, humanize.Comma(int64(r.ItemBytes)))
	fmt.Fprintf(b, "Figures are medians (min–max) of %d interleaved rounds of %g s. Queues are emptied between rounds, except the deep ones.\n", r.Rounds, r.WindowS)
	meaning, otherCPU := "the items/s of the load's first row divided by this row's, in the same round: below 1, the first row is slower", "Client"
	if r.Replicas {
		meaning, otherCPU = "this row's items/s divided by SQLite's, in the same round", "Database"
	}
	fmt.Fprintf(b, "A ratio is %s.\n\n", meaning)
	fmt.Fprintf(b, "| Load | Server | Items/s | Ratio | p50 ms | p99 ms | Server CPU µs/item | %s CPU µs/item | Peak MiB |\n", otherCPU)
	b.WriteString("|---|---|--:|--:|--:|--:|--:|--:|--:|\n")
	for _, row := range r.Rows {
		name, ratio, rate := row.Load, "", row.ItemsPerS
		if s := row.Ratio; s != nil {
			name, ratio = "", fmt.Sprintf("%.2f (%.2f–%.2f)", s.Median, s.Min, s.Max)
		}
		cpu := row.ClientCPU
		if r.Replicas {
			cpu = row.DatabaseCPU
		}
		fmt.Fprintf(b, "| %s | %s | %s (%s–%s) | %s | %.1f | %.1f | %.0f | %.0f | %d |\n", name, row.Server,
			humanize.Comma(int64(rate.Median)), humanize.Comma(int64(rate.Min)), humanize.Comma(int64(rate.Max)), ratio, row.P50, row.P99, row.ServerCPU, cpu, row.PeakMiB)
	}
}

func (r *Report) write(out io.Writer, asJSON bool) error {
	if asJSON {
		enc := json.NewEncoder(out)
		enc.SetIndent("", "  ")
		return enc.Encode(r)
	}
	var b strings.Builder
	fmt.Fprintf(&b, "Measured on %s.\n", r.Machine)
	if len(r.Rows) > 0 {
		r.writeRows(&b)
	}
	if len(r.Turns) > 0 {
		r.writeTurns(&b)
	}
	if len(r.Work) > 0 {
		r.writeWork(&b)
	}
	if len(r.Backups) > 0 {
		r.writeBackups(&b)
	}
	if len(r.Fleet) > 0 {
		r.writeFleet(&b)
	}
	b.WriteString("\n")
	if i := r.Idle; i != nil {
		fmt.Fprintf(&b, "- With %s idle long polls, the relay uses %d MiB (%d KiB more per poll) and %.1f%% of a core over %g s.\n",
			humanize.Comma(int64(i.Polls)), i.MiB, (i.MiB-i.WithoutMiB)<<10/int64(i.Polls), i.CPUPercent, i.Seconds)
	}
	for _, o := range r.Memory {
		fmt.Fprintf(&b, "- With a budget of %d MiB, %s long polls and %g s of overload, the relay peaks at %d MiB. It delivered %d small items (push p99 %.0f ms) and %d large ones, and refused %d large pushes.\n",
			o.BudgetMiB, humanize.Comma(int64(o.Polls)), o.Seconds, o.PeakMiB, o.SmallPushes, o.SmallP99, o.LargeItems, o.Refused)
	}
	for _, w := range r.WakeUps {
		fmt.Fprintf(&b, "- An idle daemon of %s wakes %s times in %g s (context switches of all its threads).\n", w.System, humanize.Comma(int64(w.Count)), w.Seconds)
	}
	if r.Presigned {
		b.WriteString("- Pushes were signed before each round.\n")
	}
	if r.Quick {
		b.WriteString("- This was a -quick run. Its figures mean nothing.\n")
	}
	for _, note := range r.Notes {
		fmt.Fprintf(&b, "- %s\n", note)
	}
	_, err := io.WriteString(out, b.String())
	return err
}
