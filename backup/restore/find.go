package restore

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/lazyregexp"
)

// Find returns the entry that has name as its path, URL or file name. It prefers a
// verified one, and then a local one. A folder and the bucket number their backups separately,
// so a file name also finds the bucket's only backup of that second. The error is errkind.ErrNotFound,
// or errkind.ErrBadRequest if backups of two keys have the name.
//
// Unless a backup has that name, [Latest] finds the newest one. That has another error
// if the list is incomplete, or the newest backup cannot be read from here.
func Find(list []backup.Entry, name string) (found backup.Entry, err error) {
	var copies []backup.Entry
	hint := "list them with agentmbx relay admin backups"
	for _, e := range list {
		named := e.Path == name || filepath.Base(e.Path) == name
		usable := e.Ours && e.Receipt.SHA256 != ""
		mayConcernIt := named || e.Receipt.File == "" // an unreadable location may have the backup
		switch {
		case usable && named && found.Path != "" && e.Receipt.RelayKey != found.Receipt.RelayKey: // numbers restart under a new key
			return backup.Entry{}, fmt.Errorf("%w: two backups have that name: use %s or %s", errkind.ErrBadRequest, found.Path, e.Path)
		case usable && named && isPreferred(e, found):
			found = e
		case usable && offsite.IsURL(e.Path) && backupNumber().ReplaceAllString(filepath.Base(e.Path), "") == backupNumber().ReplaceAllString(name, ""):
			copies = append(copies, e)
		case e.Problem != "" && mayConcernIt:
			hint = e.Problem
		}
	}
	switch {
	case found.Path != "":
		return found, nil
	case IsLatest(name):
		return findLatest(ofCurrentKey(list))
	case len(copies) == 1:
		return copies[0], nil
	}
	return found, fmt.Errorf("%w: this relay has no backup %.200q: %s", errkind.ErrNotFound, name, hint)
}

// ofCurrentKey returns list without the backups from before a rekey.
func ofCurrentKey(list []backup.Entry) []backup.Entry {
	return slices.DeleteFunc(slices.Clone(list), func(e backup.Entry) bool { return e.FormerKey })
}

// isPreferred reports whether e is a better match than found, which is zero if there is none yet.
func isPreferred(e, found backup.Entry) bool {
	if found.Path == "" {
		return true
	}
	return e.Verified && !found.Verified
}

var backupNumber = lazyregexp.New(`-\d+\.db`)

// FindAny is like [Find], but a full name also finds another relay's or key's backup in the
// bucket, as its URL would.
func FindAny(list []backup.Entry, name string) (backup.Entry, error) {
	e, err := Find(list, name)
	if IsLatest(name) || filepath.Base(e.Path) == name {
		return e, err
	}
	named := slices.DeleteFunc(slices.Clone(list), func(e backup.Entry) bool { return !offsite.IsURL(e.Path) || filepath.Base(e.Path) != name })
	if len(named) == 1 && !errors.Is(err, errkind.ErrBadRequest) {
		return named[0], nil
	}
	return e, err
}
