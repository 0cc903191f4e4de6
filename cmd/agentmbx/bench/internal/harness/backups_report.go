package harness

import (
	"fmt"
	"strings"

	"github.com/agentmbx/agentmbx/relay/util/display"
)

const sqliteCLI = "sqlite3"

// The operations of -backups.
const (
	opOutage         = "Outage of `restore --restart`"
	opRestoreRunning = "All of `restore --restart`"
	opRestoreStopped = "Restore of a stopped relay"
	opDrill          = "Drill"
	opBackup         = "Backup with its verification"
	opVerify         = "Verify"
	opCopy           = "`.backup` alone"
)

var backupOperations = []string{opOutage, opRestoreRunning, opRestoreStopped, opDrill, opBackup, opVerify, opCopy}

// backupTarget is the largest wanted ratio to the latest release: no slower, apart from noise.
const backupTarget = 1.1

// BackupRow is one program's cost of one operation of -backups. Figures are medians over rounds.
type BackupRow struct {
	Operation  string  `json:"operation"`
	Program    string  `json:"program"`
	Seconds    float64 `json:"seconds"`
	CPUSeconds float64 `json:"cpu_seconds"`
	PeakMiB    float64 `json:"peak_mib,omitempty"`
	Ratio      *Spread `json:"ratio,omitempty"` // this build's time, divided by this row's
	CPURatio   float64 `json:"cpu_ratio,omitempty"`
	Limit      float64 `json:"limit,omitempty"` // the largest Ratio that meets the target
}

// summariseBackups compares the first program with each of the others.
func summariseBackups(programs []*backupProgram) (rows []BackupRow) {
	for _, operation := range backupOperations {
		ours := programs[0].costsOf(operation)
		for i, p := range programs {
			c := p.costsOf(operation)
			if len(c) == 0 {
				continue
			}
			row := BackupRow{
				Operation: operation, Program: p.name,
				Seconds:    spread(len(c), func(n int) float64 { return c[n].wall.Seconds() }).Median,
				CPUSeconds: spread(len(c), func(n int) float64 { return c[n].cpu.Seconds() }).Median,
				PeakMiB:    spread(len(c), func(n int) float64 { return float64(c[n].peak >> 20) }).Median,
			}
			if i > 0 && len(ours) > 0 {
				row.Ratio = new(spread(len(c), func(n int) float64 { return ours[n].wall.Seconds() / c[n].wall.Seconds() }))
				row.CPURatio = spread(len(c), func(n int) float64 { return ours[n].cpu.Seconds() / max(c[n].cpu, clockTick).Seconds() }).Median
				if p.name != sqliteCLI {
					row.Limit = backupTarget
				}
			}
			rows = append(rows, row)
		}
	}
	return rows
}

// costsOf returns an operation's cost in each round, or nil if the program lacks it.
func (p *backupProgram) costsOf(operation string) (list []cost) {
	for _, round := range p.rounds {
		if c, ok := round[operation]; ok {
			list = append(list, c)
		}
	}
	return list
}

func (r *Report) writeBackups(b *strings.Builder) {
	fmt.Fprintf(b, "Figures are medians of %s. A ratio is this build's time divided by the row's, in the same round.\n\n", display.Plural(r.Rounds, "round"))
	b.WriteString("| Operation | Program | Wall s | CPU s | Peak MiB | Wall ratio | CPU ratio | Target against the release |\n|---|---|--:|--:|--:|--:|--:|---|\n")
	for _, row := range r.Backups {
		var peak, ratio, cpuRatio, verdict string
		operation := row.Operation
		if row.PeakMiB > 0 {
			peak = fmt.Sprintf("%.0f", row.PeakMiB)
		}
		if s := row.Ratio; s != nil {
			operation, ratio, cpuRatio = "", fmt.Sprintf("%.2f", s.Median), fmt.Sprintf("%.2f", row.CPURatio)
			verdict = Figure{Value: s.Median, Limit: row.Limit}.verdict()
			if r.Rounds > 1 {
				ratio += fmt.Sprintf(" (%.2f–%.2f)", s.Min, s.Max)
			}
		}
		fmt.Fprintf(b, "| %s | %s | %.2f | %.2f | %s | %s | %s | %s |\n", operation, row.Program, row.Seconds, row.CPUSeconds, peak, ratio, cpuRatio, verdict)
	}
}
