package backup

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/backup/internal/space"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// checkStore runs the checks from [CheckStore] on.
func (v *verification) checkStore(ctx context.Context, f *sqlite.File, opened func()) error {
	in := f.Info()
	v.result.Info = in
	v.passCheck(CheckStore, "a relay store, schema %d", in.Schema)
	switch sealed, whole := v.checksum.Verify(); {
	case !sealed:
		v.passCheck(CheckChecksum, "none: the file was not written by agentmbx relay backup")
	case !whole:
		_ = v.failCheck(CheckChecksum, "the file has changed since it was written")
	default:
		v.passCheck(CheckChecksum, "the file is unchanged since it was written")
	}
	switch {
	case in.RelayKey.IsZero():
		_ = v.failCheck(CheckKey, "the backup has no relay key")
	case in.RelayKey != v.Key && slices.Contains(v.FormerKeys, in.RelayKey.Fingerprint()):
		v.passCheck(CheckKey, "%s, this relay's key before a rekey; a restore binds it to %s", in.RelayKey.Fingerprint(), v.Key.Fingerprint())
	case !v.Key.IsZero() && in.RelayKey != v.Key:
		_ = v.failCheck(CheckKey, "it is another relay's store: its key is %s, and this relay's is %s", in.RelayKey.Fingerprint(), v.Key.Fingerprint())
	case v.Key.IsZero():
		v.passCheck(CheckKey, "%s; no key was given to compare it with", in.RelayKey.Fingerprint())
	default:
		v.passCheck(CheckKey, "%s", in.RelayKey.Fingerprint())
	}
	if v.Inspect != nil {
		if err := f.View(func(r store.Reader) error { v.Inspect(r); return nil }); err != nil {
			return v.failIfDamaged(ctx, CheckFacts, err)
		}
	}
	return v.checkContents(ctx, f, opened)
}

// checkContents runs the checks from [CheckFacts] on. It calls opened as soon as every
// connection is open. The rows may be read during the integrity check, but count only
// if it passes.
func (v *verification) checkContents(ctx context.Context, f *sqlite.File, opened func()) error {
	var factsErr, integrityErr, rowsErr error
	before := v.result
	facts := func() bool {
		opened()
		factsErr = v.checkFacts(f)
		before = v.result
		return factsErr == nil
	}
	rows := func(ctx context.Context) {
		v.passCheck(CheckIntegrity, "the pages, the indexes and every counter agree")
		rowsErr = v.checkRows(ctx, f)
	}
	if !v.oneCore {
		integrityErr = f.CheckWhile(ctx, func(ctx context.Context) {
			if facts() {
				rows(ctx)
				v.Progress("check", 0, 0)
			}
		})
	} else if facts() {
		v.Progress("check", 0, 0)
		if integrityErr = f.Check(ctx); integrityErr == nil {
			rows(ctx)
		}
	}
	switch {
	case factsErr != nil:
		return v.failIfDamaged(ctx, CheckFacts, factsErr)
	case integrityErr != nil:
		v.result = before
		return v.failIfDamaged(ctx, CheckIntegrity, integrityErr)
	}
	return rowsErr
}

// checkRows runs the checks from [CheckItems] on.
func (v *verification) checkRows(ctx context.Context, f *sqlite.File) error {
	if err := v.checkItems(ctx, f); err != nil {
		return v.failIfDamaged(ctx, CheckItems, err)
	}
	if err := v.checkRecords(ctx, f); err != nil {
		return v.failIfDamaged(ctx, CheckRecords, err)
	}
	if err := v.checkTimes(ctx, f); err != nil {
		return v.failIfDamaged(ctx, CheckTimes, err)
	}
	v.reportAge()
	return nil
}

// checkTimes fails a store with a timestamp that is out of range, which neither a manifest
// nor a response could encode.
func (v *verification) checkTimes(ctx context.Context, f *sqlite.File) error {
	n, first := v.result.Read.BadTimes, v.result.Read.BadTime
	in := v.result.Info
	for _, t := range []struct {
		name string
		at   time.Time
	}{{"expiry_from", in.ExpiryFrom}, {"created_at", in.CreatedAt}, {"heartbeat", in.Heartbeat}} {
		if !t.at.IsZero() && !sqlite.TimeInRange(t.at.UnixMilli()) {
			n, first = n+1, t.name
		}
	}
	more, table, err := f.BadTimes(ctx)
	if err != nil {
		return err
	}
	n, first = n+more, cmp.Or(first, table)
	if n > 0 {
		return v.failCheck(CheckTimes, "%s before 1970 or after the year 9999, including one in %s", display.PluralOf(n, "timestamp is", "timestamps are"), first)
	}
	v.passCheck(CheckTimes, "all timestamps are valid")
	return nil
}

// failIfDamaged turns an error into a failed check if it shows damage, and returns any other.
func (v *verification) failIfDamaged(ctx context.Context, check string, err error) error {
	if ctx.Err() != nil {
		return ctx.Err()
	}
	switch {
	case sqlite.Damaged(err):
		return v.failCheck(check, "%s", display.FirstLine(err))
	case errors.Is(err, store.ErrFull): // checks write only temporary files
		return fmt.Errorf("%w for the %s of temporary files that sorting it needs", ErrNoSpace, space.Mebibytes(max(sortSpace(v.result.Rows), 1)))
	}
	return err
}

// checkFacts reads the store's totals and compares them with the manifest.
func (v *verification) checkFacts(f *sqlite.File) (err error) {
	if v.result.Rows, err = f.Rows(); err != nil {
		return err
	}
	if v.beforeSorting != nil {
		if err := v.beforeSorting(sortSpace(v.result.Rows)); err != nil {
			return err
		}
	}
	if err := f.View(func(r store.Reader) (err error) { v.result.Totals, err = r.Totals(); return err }); err != nil {
		return err
	}
	in, t, r := v.result.Info, v.result.Totals, v.result.Receipt
	counted := fmt.Sprintf("epoch %s, %s, %s", in.Epoch, display.Plural(t.Items, "item"), display.Plural(t.Enrolments, "host"))
	switch {
	case in.Epoch == "" || in.Heartbeat.IsZero() || v.result.Rows["totals"] == 0:
		_ = v.failCheck(CheckFacts, "its epoch, heartbeat or totals are missing")
	case r == nil:
		v.passCheck(CheckFacts, "%s", counted)
	case r.key != in.RelayKey || r.Epoch != in.Epoch || r.Schema != in.Schema || r.Items != t.Items || r.ItemBytes != t.Bytes || r.Enrolments != t.Enrolments:
		_ = v.failCheck(CheckFacts, "%s; the manifest says epoch %.100q, %s, %s of the relay %s, schema %d", counted, r.Epoch, display.Plural(r.Items, "item"), display.Plural(r.Enrolments, "host"), r.Fingerprint, r.Schema)
	default:
		v.passCheck(CheckFacts, "%s, as the manifest says", counted)
	}
	return nil
}

// checkItems compares every item with its stored hash, and the contents' digest with the manifest.
func (v *verification) checkItems(ctx context.Context, f *sqlite.File) error {
	total := int64(0)
	for table, n := range v.result.Rows {
		if table != "ops" && table != "job_runs" {
			total += n
		}
	}
	v.Progress("items", 0, total)
	c, err := f.Contents(ctx, sqlite.ContentsOptions{Wires: true, Progress: func(rows int64) { v.Progress("items", min(rows, total), total) }})
	if err != nil {
		return err
	}
	v.result.Contents, v.result.Read = Contents(c), c
	items := c.Parts[sqlite.PartItems].Rows + c.Parts[sqlite.PartHeld].Rows
	switch r := v.result.Receipt; {
	case c.BadWires > 0:
		_ = v.failCheck(CheckItems, "%d of %s %s; the first is %s", c.BadWires, display.Plural(items, "item"),
			display.Agree(c.BadWires, "does not match its stored hash", "do not match their stored hashes"), c.BadWire)
	case r != nil && r.Contents != "" && r.Contents != v.result.Contents:
		_ = v.failCheck(CheckItems, "the rows have the digest %s; the manifest says %s", v.result.Contents, r.Contents)
	default:
		v.passCheck(CheckItems, "%s", display.PluralOf(items, "item matches its stored hash", "items match their stored hashes"))
	}
	return nil
}

// Contents returns one digest for c. Two stores have the same digest if they have the
// same mail, hosts, sender lists, keys, heads and acks, regardless of their epochs and
// logs.
func Contents(c sqlite.Contents) string {
	h := sha256.New()
	for _, name := range slices.Sorted(maps.Keys(c.Parts)) {
		p := c.Parts[name]
		h.Write(append(binary.BigEndian.AppendUint64([]byte(name+"\x00"), uint64(p.Rows)), p.Digest[:]...))
	}
	return hex.EncodeToString(h.Sum(nil))
}

// reportAge records the backup's age. A date in the future is only a warning, because the
// clock may be wrong and this may be the only backup.
func (v *verification) reportAge() {
	at := v.result.Info.Heartbeat
	if r := v.result.Receipt; r != nil {
		at = r.At
	}
	age := v.Now().Sub(at)
	if age < -wire.MaxAhead {
		v.passCheck(CheckDate, "WARNING: %s is in the future: a clock was or is wrong", display.Time(at))
		return
	}
	v.passCheck(CheckDate, "%s, %s ago", display.Time(at), max(age, 0).Round(time.Second))
}
