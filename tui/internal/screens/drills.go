package screens

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"path/filepath"
	"slices"
	"sync"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/describe"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/drill"
	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/tui/internal/kit"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

// drillRow is a drill in the relay log.
type drillRow struct {
	drill.Receipt
	id string
}

// maxDrills is how many drills the backups tab knows: over a year's, on the default schedule.
const maxDrills = 60

// drillHistory reads the latest drills from the relay log. Their reports are large, so it reads
// them again only when there is a new one. The lists of the backups tab share it.
type drillHistory struct {
	mu     sync.Mutex
	newest string
	drills []drillRow
}

// load returns the drills, newest first.
func (h *drillHistory) load(ctx context.Context, svc admin.API) ([]drillRow, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	newest, err := newestLogEntry(ctx, svc, admin.JobDrill)
	if err != nil || newest == h.newest {
		return h.drills, err
	}
	const maxCalls = 4 // the relay limits the size of a response
	page, err := kit.FetchRows(ctx, fetchLog(svc, admin.LogFilter{Op: admin.JobDrill}), "", maxDrills, maxCalls)
	if err != nil {
		return nil, err
	}
	h.newest, h.drills = newest, nil
	for _, entry := range page.Items {
		row := drillRow{id: fmt.Sprint(entry.ID)}
		if r := parseDrill(entry.Receipt); r != nil {
			row.Receipt = *r
		} else {
			row.At, row.Checks = entry.At, []backup.Check{{Name: "report", Text: "it cannot be read; see entry " + row.id + " of the relay log"}}
		}
		h.drills = append(h.drills, row)
	}
	return h.drills, nil
}

// parseDrill decodes a drill's report. It returns nil if b is not one.
func parseDrill(b []byte) *drill.Receipt {
	var r drill.Receipt
	if json.Unmarshal(b, &r) != nil || len(r.Checks) == 0 {
		return nil
	}
	return &r
}

// newDrills lists the drills with their recovery times. Enter opens one's report.
func newDrills(history *drillHistory) kit.Screen {
	return kit.NewList(kit.ListSpec[drillRow]{
		Title: "Drills", Caption: "trial restores, newest first", Empty: "no drill yet: restores are untested", WrapLast: true, Follows: true,
		Columns: []widget.Column{
			{Title: "AGE", AlignRight: true},
			{Title: "RESULT", Tone: stateTone},
			{Title: "RESTORE TOOK", AlignRight: true},
			{Title: "LOSS (RPO)", AlignRight: true},
			{Title: "COPY"},
			{Title: "FILE", IsFile: true, Drop: 2},
			{Title: "FAULT", IsText: true, Min: 16, Drop: 1},
		},
		ID:  func(d drillRow) string { return d.id },
		Row: drillCells,
		Fetch: func(e kit.Env, _ kit.Query) kit.Fetch[drillRow] {
			return kit.OnePage(func(ctx context.Context) ([]drillRow, error) { return history.load(ctx, e.Service) })
		},
		Open: func(d drillRow) kit.Screen { return newDrillChecklist(d.Receipt) },
	}, "")
}

func drillCells(e kit.Env, d drillRow) widget.Row {
	took, fault := drill.FormatSeconds(d.RTO), d.FirstFault()
	if d.RTO == 0 || d.Source == drill.FromOffsiteHash {
		took = "-"
	}
	if d.Passed && d.Source == drill.FromOffsiteHash {
		fault = "not restored: no age identity is set"
	}
	source := describe.PlaceLocal
	switch {
	case offsite.IsURL(d.File), d.Source == drill.FromOffsite, d.Source == drill.FromOffsiteHash:
		source = describe.PlaceBucket
	case d.Source == drill.FromNone, d.Source == drill.FromFresh:
		source = "fresh"
	}
	return widget.Row{Alarm: !d.Passed, Cells: []string{e.Age(d.At), drillResult(d.Receipt), took, drill.FormatSeconds(d.RPO), source, filepath.Base(d.File), fault}}
}

func drillResult(r drill.Receipt) string {
	switch {
	case !r.Passed:
		return "FAILED"
	case r.Source == drill.FromOffsiteHash:
		return "hash only"
	}
	return "passed"
}

func (h *drillHistory) openLast(e kit.Env, _ backupRow) kit.Effect {
	return kit.Later(func(ctx context.Context) (kit.Effect, error) {
		drills, err := h.load(ctx, e.Service)
		if len(drills) == 0 {
			return kit.Effect{Hint: "no drill has run yet"}, err
		}
		return kit.Effect{Open: newDrillChecklist(drills[0].Receipt)}, err
	})
}

// drillDialog confirms a drill of the selected backup. Like "agentmbx relay drill", it prefers the
// bucket's copy. If that command would choose the same file, it runs the same job, so that the
// drill counts as a scheduled one does.
func drillDialog(e kit.Env, selected []backupRow) kit.Dialog {
	const effect = "The backup is restored into a temporary folder, served on loopback and checked. The live store is not changed."
	d := kit.Dialog{Title: "Run a drill (a trial restore)?", Lines: []string{"the newest verified backup", "", effect}}
	chosen := func(kit.Form) (string, error) { return "", nil }
	if len(selected) > 0 && selected[0].isBackup() {
		usual := selected[0].preferred(describe.PlaceBucket)
		d.Lines[0] = usual.Path
		d, chosen = selected[0].withCopyField(d, usual)
	}
	d.Apply = func(ctx context.Context, _ admin.Action, f kit.Form) (kit.Result, error) {
		file, errChoice := chosen(f)
		list, err := e.Service.Backups(ctx)
		switch err = cmp.Or(errChoice, err); {
		case err != nil:
			return kit.Result{}, err
		case file == "" || file == defaultDrillFile(list):
			return startJob(ctx, e, jobs.Request{Job: admin.JobDrill})
		}
		return startFileJob(ctx, e, admin.JobDrillFile, file)
	}
	return d
}

// defaultDrillFile returns the newest verified backup: the off-site copy, if there is one.
func defaultDrillFile(list []backup.Entry) string {
	good := slices.DeleteFunc(slices.Clone(list), func(e backup.Entry) bool { return !e.Verified || e.FormerKey })
	if e, ok := kit.FindByID(good, describe.PlaceBucket, describe.PlaceOf); ok {
		return e.Path
	}
	return append(good, backup.Entry{})[0].Path
}
