package backupcmd

import (
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"

	"github.com/agentmbx/agentmbx/admin/describe"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/util/display"
)

// backupColumns defines the list of backups. In a pipe, each row has one copy.
func backupColumns(e cmdutil.Streams, d describe.Describer) cmdutil.Columns[describe.Backup] {
	return cmdutil.Columns[describe.Backup]{
		{Title: "N", Only: cmdutil.Pipe, Cell: numberText},
		{Title: "TAKEN", Cell: func(b describe.Backup) string { return d.Time(b.Manifest().At) }},
		{Title: "AGE", Only: cmdutil.Pipe, Cell: ageText},
		{Title: "STATUS", Only: cmdutil.Terminal, Cell: describe.Backup.Status},
		{Title: "COPIES", Only: cmdutil.Terminal, Cell: func(b describe.Backup) string { return strings.Join(b.Places(), "+") }},
		{Title: "BYTES", Drop: 2, Cell: func(b describe.Backup) string { return display.Size(b.Manifest().Bytes) }},
		{Title: "ITEMS", Drop: 1, Cell: func(b describe.Backup) string { return fmt.Sprint(b.Manifest().Items) }},
		{Title: "VERIFIED", Only: cmdutil.Pipe, Cell: func(b describe.Backup) string { return cmdutil.YesNo(b.Copies[0].Verified) }},
		{Title: "ENCRYPTED", Drop: 3, Cell: func(b describe.Backup) string { return cmdutil.YesNo(b.Manifest().Encrypted) }},
		{Title: "FILE", Only: cmdutil.Pipe, Cell: func(b describe.Backup) string { return displayName(b.Path()) }},
		{Title: "PROBLEM", Only: cmdutil.Pipe, Cell: func(b describe.Backup) string { return e.Suggest(b.Problem()) }},
		{Title: "NAME", Only: cmdutil.Terminal, Below: true, Cell: func(b describe.Backup) string { return filepath.Base(b.Path()) }},
	}
}

func numberText(b describe.Backup) string {
	if b.Manifest().N <= 0 {
		return "-"
	}
	return fmt.Sprint(b.Manifest().N)
}

func ageText(b describe.Backup) string {
	if b.Manifest().At.IsZero() {
		return "-"
	}
	return display.Age(b.Copies[0].Age)
}

func printBackups(e cmdutil.Streams, list []backup.Entry) error {
	d := cmdutil.AgeDescriber(e.Out)
	if cmdutil.IsTerminal(e.Out) {
		width, _ := cmdutil.TerminalSize(e.Out)
		_, err := io.WriteString(e.Out, fitBackups(e, d, list, width))
		return err
	}
	var copies []describe.Backup
	for _, b := range list {
		copies = append(copies, describe.Backup{Copies: []backup.Entry{b}})
		if b.Receipt.AfterRestore { // scripts read the columns
			fmt.Fprintf(e.Err, "note: %s was taken after a restore\n", displayName(b.Path))
		}
		if b.FormerKey && b.Verified {
			fmt.Fprintf(e.Err, "note: %s was taken before a rekey\n", displayName(b.Path))
		}
	}
	if err := backupColumns(e, d).Print(e.Out, copies); err != nil {
		return err
	}
	notes := warningsOf(e, list)
	if numbersDiffer(list) {
		notes = slices.Insert(notes, 0, "The folder and the bucket number their backups separately: compare them by TAKEN, not by N.")
	}
	return cmdutil.PrintLines(e.Out, notes...)
}

// fitBackups returns the list for a terminal: a row for each backup, with its problems below it.
// URLs are never broken, so that they can be copied.
func fitBackups(e cmdutil.Streams, d describe.Describer, list []backup.Entry, width int) string {
	const indent = "  "
	backups, folders := describe.GroupBackups(list), bucketFolders(list)
	heading, rows := backupColumns(e, d).Fit(backups, width)
	var text strings.Builder
	text.WriteString(heading)
	for i, b := range backups {
		text.WriteString(rows[i])
		notes := slices.Compact(warningsOf(e, b.Copies))
		if b.Problem() != "" {
			notes = slices.Insert(notes, 0, e.Suggest(b.Problem()))
		}
		for _, note := range notes {
			text.WriteString(indent + strings.Join(wrapWords(note, max(1, width-len(indent))), "\n"+indent) + "\n")
		}
		for _, c := range b.Copies {
			needsURL := len(folders) > 1 || b.Problem() != "" // the name may select another copy, or none
			if needsURL && offsite.IsURL(c.Path) {
				text.WriteString(indent + cmdutil.Printable(c.Path) + "\n")
			}
		}
	}
	if len(folders) == 1 {
		text.WriteString("bucket: " + cmdutil.Printable(folders[0]) + "\n")
	}
	return text.String()
}

// bucketFolders returns the URLs of the folders in the bucket that have backups.
func bucketFolders(list []backup.Entry) (folders []string) {
	for _, b := range list {
		folder := strings.TrimSuffix(b.Path, filepath.Base(b.Path))
		if offsite.IsURL(b.Path) && b.Receipt.File != "" && !slices.Contains(folders, folder) {
			folders = append(folders, folder)
		}
	}
	return folders
}

func warningsOf(e cmdutil.Streams, list []backup.Entry) (lines []string) {
	for _, b := range list {
		if b.Receipt.Warning != "" {
			lines = append(lines, "WARNING: "+e.Suggest(b.Receipt.Warning))
		}
	}
	return lines
}

// numbersDiffer reports whether a backup is listed under two numbers.
func numbersDiffer(list []backup.Entry) bool {
	numbers := map[string]int64{}
	for _, b := range list {
		if r := b.Receipt; r.SHA256 != "" && r.N > 0 {
			if n, ok := numbers[r.SHA256]; ok && n != r.N {
				return true
			}
			numbers[r.SHA256] = r.N
		}
	}
	return false
}
