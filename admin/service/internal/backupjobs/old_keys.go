package backupjobs

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/drill"
	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/revocation"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

// This file deletes the backups that old keys protect: those of a former relay key, and those that
// an age key other than the current recipients can decrypt.

const (
	// maxClockSkew is how far the bucket's clock may be ahead. Request signing allows no more.
	maxClockSkew = 15 * time.Minute
	// maxFailedErases ends the deletions in a bucket that is down.
	maxFailedErases = 3
)

// storedCopy is a copy of a backup in the backup folder or the bucket.
type storedCopy struct {
	backup.Entry
	formerKey string // its fingerprint, or ""
	doubt     string // why it may not be this relay's to delete
	readStart func() ([]byte, error)
	check     func() error // compares it with its manifest
	erase     func() error
}

// oldKeysPrune holds the state of one call of [Manager.PruneOldKeys].
type oldKeysPrune struct {
	*Manager
	dryRun       bool
	keys         backup.AgeKeys
	storeCreated time.Time
	rekeyedAt    map[string]time.Time // by the fingerprints of the former keys
	stillUsed    map[string]bool      // the former keys with which something was written since
	drills       []drill.Receipt      // newest first
	copies       []storedCopy
	unlisted     []backup.Decision // the places that could not be listed
}

// PruneOldKeys implements admin.BackupWriter.PruneOldKeys. It keeps the backup at pendingSource.
func (m *Manager) PruneOldKeys(ctx context.Context, a admin.PruneOldKeysAction, pendingSource string) (admin.OldKeysResult, error) {
	f := m.folderWorker
	if err := f.checkReady(ctx); err != nil {
		return admin.OldKeysResult{}, err
	}
	result, err := f.runInFolder(ctx, func(ctx context.Context) (result admin.OldKeysResult, err error) {
		if err := f.acquire(ctx); err != nil {
			return result, err
		}
		defer f.release()
		if b := m.bucketWorker; b != nil {
			if err := b.acquire(ctx); err != nil {
				return result, err
			}
			defer b.release()
		}
		p := &oldKeysPrune{Manager: m, dryRun: a.DryRun, rekeyedAt: map[string]time.Time{}, stillUsed: map[string]bool{}}
		return p.run(ctx, a, pendingSource)
	})
	if !a.DryRun {
		m.former.setListing(nil, time.Time{})
		f.scanNow(ctx, jobTimeouts*f.FolderTimeout) // so that status shows the change
		if m.bucketWorker != nil {
			_, _ = m.bucketWorker.listBackups(ctx, 0) // likewise
		}
	}
	return result, err
}

func (p *oldKeysPrune) run(ctx context.Context, a admin.PruneOldKeysAction, pendingSource string) (result admin.OldKeysResult, err error) {
	if err := p.prepare(ctx, a); err != nil {
		return result, err
	}
	if err := p.listCopies(ctx); err != nil {
		return result, fmt.Errorf("nothing was deleted: %w", err)
	}
	drilled, err := p.findDrilled()
	if err != nil {
		return result, err
	}
	result.Drilled = drilled.Path
	if result.Notes, err = p.describeUpgradeCopies(); err != nil {
		return result, err
	}
	if !a.DryRun {
		if err := drilled.check(); err != nil { // it may have been damaged since its drill
			return result, fmt.Errorf("nothing was deleted: %w", err)
		}
	}
	failures := 0
	for _, c := range p.copies {
		d, isListed := p.decide(c, drilled, pendingSource)
		switch {
		case !isListed:
			continue
		case !d.Remove || a.DryRun:
		case !slices.Contains(a.Paths, c.Path):
			d.Remove, d.Why = false, "it was not confirmed"
		case ctx.Err() != nil || failures == maxFailedErases:
			d.Remove, d.Why = false, "not tried after the earlier failures"
		default:
			if err := c.erase(); err != nil {
				d.Remove, d.Why = false, display.OneLine(err)
				if errors.Is(err, offsite.ErrUnavailable) {
					failures++
				}
			}
		}
		result.Decisions = append(result.Decisions, d)
	}
	result.Decisions = append(result.Decisions, p.unlisted...)
	if removed := backup.RemovedPaths(result.Decisions); !a.DryRun && len(removed) > 0 {
		p.Log.Info("deleted the backups of old keys", "actor", a.Actor, "files", removed)
		entry := pruneLogEntry(result.Decisions, a.Actor, a.Reason)
		entry["old_keys"] = true
		if err := p.appendLog(context.WithoutCancel(ctx), opPrune, entry); err != nil {
			return result, withRemoved(fmt.Errorf("record the deletion in the relay log: %w", err), removed)
		}
	}
	return result, nil
}

// prepare reads the keys and the store. It refuses settings that the last backup did not have, with
// which a command on a stopped relay would take the new key for an old one.
func (p *oldKeysPrune) prepare(ctx context.Context, a admin.PruneOldKeysAction) error {
	if err := p.CheckEncryption(ctx); err != nil {
		return err
	}
	ids, err := p.readIdentities(&jobs.Task{}, "")
	if err != nil {
		return err
	}
	if a.Identity != "" {
		given, err := backup.ParseIdentities("the given identity", []byte(a.Identity))
		if err != nil {
			return fmt.Errorf("%w: %w", errkind.ErrBadRequest, err)
		}
		ids = slices.Concat(ids, given)
	}
	p.keys = backup.NewAgeKeys(p.Folder.Recipients, ids)
	rekeys, err := p.readRekeys(ctx)
	if err != nil {
		return err
	}
	former := revocation.FormerKeysIn(rekeys, p.Folder.Key)
	for _, text := range rekeys {
		var r revocation.Rekey
		isFormer := json.Unmarshal([]byte(text), &r) == nil && slices.Contains(former, r.From) && r.From != p.Folder.Key.Fingerprint()
		if isFormer && r.At.After(p.rekeyedAt[r.From]) {
			p.rekeyedAt[r.From] = r.At
		}
	}
	return p.Store.View(ctx, func(r store.Reader) error {
		in, errInfo := r.Info()
		saved, errSaved := readRecipients(r)
		entries, errLog := r.Log("drill", 0, store.LogKeep)
		if err := errors.Join(errInfo, errSaved, errLog); err != nil {
			return err
		}
		if saved != "" && saved != p.recipientsDigest() {
			return p.notDrilledError("the last backup has other age recipients than these settings")
		}
		p.storeCreated, p.drills = in.CreatedAt, nil
		for _, e := range entries {
			var receipt drill.Receipt
			if json.Unmarshal(e.Receipt, &receipt) == nil { // an imported entry may have another form
				p.drills = append(p.drills, receipt)
			}
		}
		return nil
	})
}

func (p *oldKeysPrune) notDrilledError(why string) error {
	next := "run agentmbx relay backup, then agentmbx relay drill"
	if len(p.Folder.Recipients) > 0 && p.IdentityFile == "" && len(p.Identities) == 0 {
		next += " --identity FILE"
	}
	return fmt.Errorf("%w: %s, so nothing was deleted: %s", errkind.ErrRefused, why, next)
}

// listCopies lists the backup folder, and the bucket's folders of the current and the former keys.
func (p *oldKeysPrune) listCopies(ctx context.Context) error {
	former := slices.Sorted(maps.Keys(p.rekeyedAt))
	folder := p.currentFolder()
	list, err := folder.List(ctx)
	if err != nil {
		return err
	}
	for _, e := range backup.AdoptFormer(list, former) {
		c := storedCopy{Entry: e,
			readStart: func() ([]byte, error) { return backup.ReadStart(e.Path) },
			check:     func() error { return folder.CheckIntact(ctx, e) },
			erase:     func() error { return folder.Erase(e) }}
		if e.FormerKey {
			c.formerKey = e.Receipt.Fingerprint
		}
		if e.Receipt.Key().IsZero() {
			c.doubt = e.Problem
		} else if !e.Ours {
			continue
		}
		p.addCopy(c)
	}
	if p.Bucket == nil {
		return nil
	}
	if err := cmp.Or(p.bucketWorker.checkUpload(true), p.bucketWorker.checkNoUpload(ctx)); err != nil {
		return err
	}
	if err := p.listBucketFolder(ctx, p.Bucket, ""); err != nil {
		return err
	}
	for _, f := range p.formerFolders(former) {
		if err := p.listBucketFolder(ctx, f, f.Fingerprint()); err != nil {
			p.unlisted = append(p.unlisted, backup.Decision{Path: f.URL(), Why: display.OneLine(err)})
		}
	}
	return nil
}

func (p *oldKeysPrune) listBucketFolder(ctx context.Context, f *offsite.Folder, formerKey string) error {
	listing, cancel := context.WithTimeout(ctx, p.bucketWorker.scaleTimeout(time.Minute))
	defer cancel()
	inventory, err := f.TakeInventory(listing, p.dryRun)
	if err != nil {
		return err
	}
	if inventory.Contested {
		return fmt.Errorf("%w: another relay with this key uses the bucket, and may need the backups: see agentmbx relay status", errkind.ErrRefused)
	}
	if err := inventory.VersionsErr; err != nil {
		p.unlisted = append(p.unlisted, backup.Decision{Path: f.URL(), Why: "old versions may remain: " + display.OneLine(err)})
	}
	if formerKey != "" && inventory.LastWrite.Sub(p.rekeyedAt[formerKey]) > maxClockSkew {
		p.stillUsed[formerKey] = true
	}
	for _, r := range inventory.Backups {
		c := storedCopy{Entry: r.Entry, formerKey: formerKey,
			readStart: func() ([]byte, error) { return f.ReadStart(ctx, r) },
			check:     func() error { return f.Download(ctx, r.Backup, io.Discard, nil) },
			erase:     func() error { return f.Erase(ctx, r) }}
		switch {
		case !r.Ours:
			c.Receipt.Encrypted = strings.HasSuffix(r.Name, ".age")
			c.doubt = r.Problem // "" for an unfinished upload
		case r.Foreign:
			c.doubt = "another relay with the same key wrote it"
		}
		p.addCopy(c)
	}
	return nil
}

func (p *oldKeysPrune) addCopy(c storedCopy) {
	m := c.Receipt
	if !m.StoreCreated.IsZero() && !m.StoreCreated.Equal(p.storeCreated) {
		c.doubt = "it is a backup of another store with the same key"
	}
	if c.formerKey != "" && c.Ours && m.At.After(p.rekeyedAt[c.formerKey]) {
		p.stillUsed[c.formerKey] = true
	}
	p.copies = append(p.copies, c)
}

// findDrilled returns the newest backup under the current keys whose latest drill has restored it.
func (p *oldKeysPrune) findDrilled() (storedCopy, error) {
	hasBucket := p.Bucket != nil
	for _, c := range p.copies {
		m := c.Receipt
		isComplete := c.Verified && !m.Redacted && c.doubt == ""
		hasCurrentKey := c.formerKey == "" && m.Encrypted == (len(p.Folder.Recipients) > 0)
		if !isComplete || !hasCurrentKey || offsite.IsURL(c.Path) != hasBucket {
			continue
		}
		i := slices.IndexFunc(p.drills, func(r drill.Receipt) bool {
			return r.SHA256 == m.SHA256 && offsite.IsURL(r.File) == hasBucket && r.Source != drill.FromOffsiteHash
		})
		if i < 0 || !p.drills[i].Passed {
			continue
		}
		if isOld, err := p.hasOldAgeKey(c); err == nil && !isOld {
			return c, nil
		} else if err != nil && !errors.Is(err, backup.ErrUnknownRecipient) {
			return storedCopy{}, fmt.Errorf("nothing was deleted: %w", err)
		}
	}
	if hasBucket {
		return storedCopy{}, p.notDrilledError("no off-site backup under the current keys has passed a drill")
	}
	return storedCopy{}, p.notDrilledError("no backup under the current keys has passed a drill")
}

func (p *oldKeysPrune) hasOldAgeKey(c storedCopy) (bool, error) {
	if !c.Receipt.Encrypted {
		return false, nil
	}
	return p.keys.IsOld(c.Receipt, c.readStart)
}

// decide returns what to do with c. isListed is false if c is known to have the current keys.
func (p *oldKeysPrune) decide(c, drilled storedCopy, pendingSource string) (d backup.Decision, isListed bool) {
	d = backup.Decision{Path: c.Path, N: c.Receipt.N}
	keep := func(why string) (backup.Decision, bool) { d.Why = why; return d, true }
	why := "of the former relay key " + c.formerKey
	if c.formerKey == "" {
		why = "encrypted to an old age key"
		switch isOld, err := p.hasOldAgeKey(c); {
		case !c.Ours && !offsite.IsURL(c.Path):
			return keep("its keys are unknown: " + c.doubt)
		case errors.Is(err, fs.ErrNotExist): // as after an interrupted deletion
			why = "only its manifest is left"
		case errors.Is(err, backup.ErrUnknownRecipient):
			return keep("its age key is unknown: run this command with --identity and the current or the old identity")
		case err != nil:
			return keep("its age key is unknown: " + display.OneLine(err))
		case !isOld:
			return d, false
		case c.Receipt.At.After(drilled.Receipt.At):
			return keep("it is newer than the drilled backup: take and drill another")
		}
	}
	isPending := func(o storedCopy) bool { return o.Path == pendingSource && o.Receipt.SHA256 == c.Receipt.SHA256 }
	switch {
	case c.doubt != "":
		return keep(c.doubt + ": check it, and delete it yourself")
	case p.stillUsed[c.formerKey]:
		return keep("the key " + c.formerKey + " was used after the rekey, so another relay may need it: check that, and delete it yourself")
	case slices.ContainsFunc(p.copies, isPending):
		return keep("a restore of it awaits confirmation")
	case p.filesInUse.has(filepath.Base(c.Path)):
		return keep("a restore or a check is using it")
	case offsite.IsURL(c.Path) && p.Bucket.Client().AppendOnly():
		return keep(offsite.ErrAppendOnly.Error())
	}
	if c.Ours {
		why += ", taken " + display.Time(c.Receipt.At)
	}
	d.Remove, d.Why = true, why
	return d, true
}

// describeUpgradeCopies names the copies from before migrations that an old age key may decrypt.
// They stay, because nothing else can undo an upgrade.
func (p *oldKeysPrune) describeUpgradeCopies() (notes []string, err error) {
	list, err := p.Folder.UpgradeCopies()
	for _, e := range list {
		if !strings.HasSuffix(e.Path, ".age") {
			continue
		}
		if isOld, err := p.keys.IsOld(e.Receipt, func() ([]byte, error) { return backup.ReadStart(e.Path) }); isOld || err != nil {
			notes = append(notes, "an old key may also decrypt the copy from before a migration; once you will not undo that upgrade, run agentmbx relay backups prune --replaced "+filepath.Base(e.Path))
		}
	}
	return notes, err
}
