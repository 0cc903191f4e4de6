package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/agentmbx/agentmbx/backup/internal/space"
	"github.com/agentmbx/agentmbx/relay/util/display"
)

// Advice about disk space must not cost what the operator is trying to save. It names older backups
// first, and never a replaced store that is being restored or that has mail which a restore left out.

// Explain appends [Reclaimer.Advice] to an error about disk space that lacks it. It returns any
// other error unchanged.
func (r *Reclaimer) Explain(err error) error {
	if !isAboutSpace(err) {
		return err
	}
	if explained, ok := errors.AsType[*spaceError](err); ok {
		isWrapped := error(explained) != err
		if explained.advised || isWrapped {
			return err
		}
		err = explained.err // ExplainSpace does not know what is being restored
	}
	return &spaceError{err: err, note: r.Advice(), advised: true}
}

// Advice returns a clause about how to make the space that was lacking, to append to a message.
func (r *Reclaimer) Advice() string { return r.adviceFor(r.short) }

// AdviceForMissing is like Advice, for a number of bytes that dir lacks.
func (r *Reclaimer) AdviceForMissing(dir string, missing int64) string {
	return r.adviceFor(shortage{spaceDeficit{missing, missing}, dir})
}

func (r *Reclaimer) adviceFor(short shortage) string {
	if r.DryRun && len(r.dropped) > 0 && short.need <= 0 {
		return "; a dry run drops nothing, but the restore itself first drops these local copies, which the bucket has too: " + joinNames(r.dropped, ", ")
	}
	short.dir = cmp.Or(short.dir, r.Folder.StoreDir)
	_, disk, _ := r.Folder.freeSpace(short.dir) // an unknown size gives the largest reserve
	if short.need <= 0 {                        // the disk filled up although the estimate did fit
		short.need = max(short.goal, space.Reserved(disk))
	}
	advice := "; free up space, or enlarge the volume by " + space.Mebibytes(enlargement(max(short.need, short.goal), disk))
	older := r.pickToRemove(short)
	if len(older) > 0 {
		advice = "; to make space, remove " + display.Plural(len(older), "older backup") + ": agentmbx relay backups prune " + joinNames(older, " ")
	}
	if len(r.onlyGood) > 0 {
		advice += "; keep " + joinNames(r.onlyGood, " and ") + ", because the copy in the bucket is damaged"
	}
	if r.bucketErr != nil {
		advice = fmt.Sprintf("; local backups were kept because the bucket cannot be read (%s)%s", display.FirstLine(r.bucketErr), advice)
	}
	if short.dir != r.Folder.StoreDir && !sameDevice(short.dir, r.Folder.StoreDir) {
		return advice
	}
	return advice + r.replacedNote(len(older) > 0)
}

// replacedNote is [Folder.ReplacedNote], but also spares the undo of the last restore, or all stores.
func (r *Reclaimer) replacedNote(spareAll bool) string {
	return describeReplacedSpace(r.Folder.StoreDir, false, func(list []ReplacedStore, i int) bool {
		undoesLast := i == slices.IndexFunc(list, ReplacedStore.canUndo)
		return spareAll || undoesLast || list[i].isNamed(r.Source) || list[i].isNamed(r.Folder.Restoring)
	})
}

// pickToRemove returns the backups whose removal makes up for short, or nil. It leaves out those
// that the bucket has, because the next attempt drops them, and those that only seem to be there.
func (r *Reclaimer) pickToRemove(short shortage) []Entry {
	list, err := r.listOn(context.Background(), short.dir)
	if err != nil {
		r.Folder.logger().Warn("cannot list the backups; the advice about disk space omits them", "err", err)
	}
	var lastCopies []Entry
	for _, e := range r.removable(list) {
		switch {
		case r.bucketErr == nil && r.inBucket[e.Receipt.SHA256] != nil:
			short.need -= e.size
		case !slices.ContainsFunc(r.onlyGood, func(good Entry) bool { return good.Path == e.Path }):
			lastCopies = append(lastCopies, e)
		}
	}
	return pickInOrder(lastCopies, spaceDeficit{short.need, short.need + journalAllowance}) // the store may grow meanwhile
}

// enlargement returns the bytes to add to a disk so that it gains missing ones, apart from its larger reserve.
func enlargement(missing, disk int64) int64 {
	if disk <= 0 {
		return missing
	}
	return missing + MailSpace(disk+2*missing) - MailSpace(disk)
}

func joinNames(list []Entry, separator string) string {
	var names []string
	for _, e := range list {
		names = append(names, filepath.Base(e.Path))
	}
	return strings.Join(names, separator)
}

// ReplacedNote returns a clause about the stores that [ListReplaced] lists, to append to a message
// about disk space. It is "" if there are none, and has no paths. It never suggests removing a store
// that has [ReplacedStore.LeftOutMail].
func ReplacedNote(storeDir string) string { return (&Folder{StoreDir: storeDir}).ReplacedNote() }

// ReplacedNote is like the function [ReplacedNote], and also spares f.Restoring.
func (f *Folder) ReplacedNote() string {
	return describeReplacedSpace(f.StoreDir, false, func(list []ReplacedStore, i int) bool { return list[i].isNamed(f.Restoring) })
}

// LastingReplacedNote is [ReplacedNote] for a text that is stored, and shown again after any later
// restore. Its command names the stores, and spares all that can undo a restore.
func (f *Folder) LastingReplacedNote() string {
	return describeReplacedSpace(f.StoreDir, true, func(list []ReplacedStore, i int) bool { return list[i].canUndo() })
}

func (s ReplacedStore) canUndo() bool { return s.Kind == ReplacedByRestore }

// isNamed reports whether file is a path of s, or its name.
func (s ReplacedStore) isNamed(file string) bool {
	return s.IsAt(file) || filepath.Base(s.Path) == filepath.Base(file)
}

// describeReplacedSpace is ReplacedNote, but also spares the stores for which keep returns true.
// Its command names the others if it spares any, or if alwaysName is set.
func describeReplacedSpace(storeDir string, alwaysName bool, keep func(list []ReplacedStore, i int) bool) string {
	list, err := ListReplaced(storeDir)
	if err != nil {
		return "; the rollback folder cannot be read, and may hold replaced stores"
	}
	if len(list) == 0 {
		return ""
	}
	var size int64
	var spare []string
	var withMail string
	for i, s := range list {
		size += s.Bytes
		name := filepath.Base(s.Path)
		if s.LeftOutMail > 0 {
			withMail += "; keep " + name + ": " + s.MailNote()
		} else if !keep(list, i) {
			spare = append(spare, name)
		}
	}
	note := "; replaced stores from before restores or upgrades use " + display.Size(size)
	switch {
	case len(spare) == 0:
	case len(spare) < len(list):
		note += ": remove the spare ones with agentmbx relay backups prune --replaced " + strings.Join(spare, " ")
	case alwaysName:
		note += ": remove them with agentmbx relay backups prune --replaced " + strings.Join(spare, " ")
	case slices.ContainsFunc(list, ReplacedStore.canUndo):
		note += ": remove them with agentmbx relay backups prune --replaced, but only once you no longer need to go back"
	default:
		note += ": remove them with agentmbx relay backups prune --replaced"
	}
	return note + withMail
}

// ExplainSpace appends the [ReplacedNote] to an error about disk space that lacks it. It returns
// any other error unchanged.
func ExplainSpace(err error, storeDir string) error {
	return (&Folder{StoreDir: storeDir}).explainSpace(err)
}

func (f *Folder) explainSpace(err error) error {
	if !isAboutSpace(err) || errors.As(err, new(*spaceError)) {
		return err
	}
	if note := f.ReplacedNote(); note != "" {
		return &spaceError{err: err, note: note}
	}
	return err
}

func isAboutSpace(err error) bool { return errors.Is(err, ErrNoSpace) || space.IsFull(err) }

type spaceError struct {
	err     error
	note    string
	advised bool // the note is from a Reclaimer
}

func (e *spaceError) Error() string { return e.err.Error() + e.note }
func (e *spaceError) Unwrap() error { return e.err }
