package drill

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/display"
)

// comparedParts lists the parts of a store that a restore must leave unchanged, in the
// order of the receipt's checks.
var comparedParts = []string{
	sqlite.PartItems, sqlite.PartHeld, sqlite.PartDedup, sqlite.PartEnrolments, sqlite.PartDenials, sqlite.PartDenyLists, sqlite.PartSenderLists,
	sqlite.PartEncKeys, sqlite.PartEncAds, sqlite.PartRotations, sqlite.PartAcks, sqlite.PartHeads, sqlite.PartDeliveries,
	sqlite.PartEvidence, sqlite.PartNewEvidence, sqlite.PartPublishedRotations,
}

// checkIntegrity checks the restored store as the relay opened it.
func (d *drill) checkIntegrity(ctx context.Context) error {
	if err := d.st.Check(ctx); err != nil {
		return err
	}
	d.passCheck("integrity", "the restored store is consistent, including its counters")
	return nil
}

// compareContents compares the rows of the restored store with the digests from the backup's
// verification. It leaves the dedup rows, which are most of a store, to checkUntouched.
func (d *drill) compareContents(ctx context.Context) error {
	got, err := d.readContents(ctx, sqlite.ContentsOptions{Wires: true, SkipDedup: true})
	if err != nil {
		return err
	}
	if d.report.Info.RelayKey != d.Key.Public() {
		d.acceptNewSignatures(got)
	}
	for _, part := range comparedParts {
		if part == sqlite.PartDedup {
			d.dedupCheckIndex = len(d.receipt.Checks)
			continue
		}
		same, text := samePart(d.report.Read.Parts[part], got.Parts[part])
		d.addCheck("same "+part, same, "%s", text)
	}
	d.addCheck("revoked stay revoked", got.Revoked == d.report.Read.Revoked, "%d revoked and %s; the backup has %d and %d",
		got.Revoked, display.Plural(got.Live, "live host"), d.report.Read.Revoked, d.report.Read.Live)
	if got.BadWires > 0 {
		d.failCheck("wire bytes", "%s; the first is %s", display.PluralOf(got.BadWires, "item does not match its stored hash", "items do not match their stored hashes"), got.BadWire)
	} else {
		d.passCheck("wire bytes", "every item matches its stored hash")
	}
	if len(d.receipt.Failed()) > 0 {
		return errStop
	}
	return nil
}

// acceptNewSignatures compares only the number of items in a backup from before a rekey, because
// its restore signs the relay's own notices again.
func (d *drill) acceptNewSignatures(got sqlite.Contents) {
	for _, part := range []string{sqlite.PartItems, sqlite.PartHeld} {
		if d.report.Read.Parts[part].Rows == got.Parts[part].Rows {
			d.report.Read.Parts[part] = got.Parts[part]
		}
	}
}

func samePart(want, got sqlite.Part) (same bool, text string) {
	switch {
	case want == got:
		return true, fmt.Sprintf("%s, as in the backup", display.Plural(want.Rows, "row"))
	case want.Rows != got.Rows:
		return false, fmt.Sprintf("%s in the backup, %d in the restored store", display.Plural(want.Rows, "row"), got.Rows)
	}
	return false, fmt.Sprintf("%s in both, but their contents differ", display.Plural(want.Rows, "row"))
}

// readContents returns the restored store's contents, excluding the test hosts.
func (d *drill) readContents(ctx context.Context, o sqlite.ContentsOptions) (sqlite.Contents, error) {
	o.Except, o.Progress = d.testHostKeys(), func(rows int64) { d.Progress("compare", rows, 0) }
	return d.st.Contents(ctx, o)
}

// checkUntouched checks that the test mail did not change the data of real hosts.
func (d *drill) checkUntouched(ctx context.Context) error {
	got, err := d.readContents(ctx, sqlite.ContentsOptions{})
	if err != nil {
		return err
	}
	dedup := backup.Check{Name: "same " + sqlite.PartDedup}
	dedup.OK, dedup.Text = samePart(d.report.Read.Parts[sqlite.PartDedup], got.Parts[sqlite.PartDedup])
	d.receipt.Checks = slices.Insert(d.receipt.Checks, d.dedupCheckIndex, dedup)
	if !dedup.OK {
		return errStop
	}
	var differ []string
	for _, part := range comparedParts {
		if same, _ := samePart(d.report.Read.Parts[part], got.Parts[part]); !same {
			differ = append(differ, part)
		}
	}
	if len(differ) > 0 {
		return d.failCheck("untouched", "the test mail changed the data of real hosts: %s", strings.Join(differ, ", "))
	}
	d.passCheck("untouched", "the test mail did not change the data of real hosts")
	return nil
}
