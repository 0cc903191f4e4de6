package merge

import (
	"cmp"
	"encoding/json"
	"errors"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/store/revocation"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// OffsiteMail reads the waiting mail in a bucket. has is the store's state.OffsiteMail: the function
// passes the mail of the other segments to add, and records them there. It returns an error of add
// as it is, and describes in losses what it could not read. It may be called again.
type OffsiteMail func(has map[string]int64, add func([]store.Item) error) (losses []string, err error)

// errMailLimit ends the merge of off-site mail, but not the restore.
var errMailLimit = errors.New("the waiting mail does not fit")

// mergeOffsiteMail adds the waiting mail in the bucket, and records which of it the restored store has.
func (m *merger) mergeOffsiteMail() error {
	has, err := m.readSegments()
	if err != nil {
		return err
	}
	if m.opts.OffsiteMail != nil {
		if err := m.addOffsiteMail(has); err != nil {
			return tables.Tag(err, errBackup) // not the replaced store's
		}
	}
	if len(has) == 0 {
		return nil
	}
	return m.tx.SetJSON(state.OffsiteMail, has)
}

// readSegments returns the backup's segments, and the replaced store's if none of its mail was left
// out. Otherwise the relay must get that mail from the bucket, instead of removing it there.
func (m *merger) readSegments() (map[string]int64, error) {
	sources := []store.Reader{m.tx}
	if m.replacedSchema >= 2 && m.opts.Salvage == nil && m.result.NewerMail == 0 {
		sources = append(sources, m.replaced)
	}
	has := map[string]int64{}
	for _, source := range sources {
		row, err := store.StateJSON[map[string]int64](source, state.OffsiteMail)
		if err != nil {
			return nil, err
		}
		for generation, n := range row {
			has[generation] = max(has[generation], n)
		}
	}
	return has, nil
}

func (m *merger) addOffsiteMail(has map[string]int64) error {
	defer m.ignoreContext()() // the reader watches it
	mm := m.newMailMerger()
	if err := m.setPageLimit(); err != nil {
		return err
	}
	losses, err := m.opts.OffsiteMail(has, func(items []store.Item) error {
		for _, it := range items {
			added, err := mm.mergeOffsiteItem(it)
			if err != nil {
				return err
			}
			if added.Seq == 0 {
				continue
			}
			m.result.Mail++
			m.result.OffsiteMail++
			if err := mm.checkSize(); errors.Is(err, store.ErrFull) && m.tx.Conn.Failed == nil {
				return errMailLimit
			} else if err != nil {
				return err
			}
		}
		return nil
	})
	if errors.Is(err, errMailLimit) {
		losses, err = append(losses, "there is too little disk space for all the waiting mail in the bucket: enlarge the volume, and the relay merges the rest"), nil
	}
	for _, loss := range losses {
		m.addLoss("%s", loss)
	}
	return err
}

// mergeOffsiteItem queues an item from the bucket, and returns it with its target and seq. The seq
// is 0 if the item was not needed.
func (mm mailMerger) mergeOffsiteItem(it store.Item) (_ store.Item, err error) {
	it.Seq = 0
	// The dedup row of an item that has expired may be pruned. A sender that is still there resends it.
	if expired := !it.ExpiresAt.IsZero() && it.ExpiresAt.Before(mm.opts.At); expired || !isValidItem(it) {
		return it, nil
	}
	sender, lacked, err := mm.findLacked(&it)
	if !lacked || err != nil {
		return it, err
	}
	reason, err := mm.findHoldReason(it, sender)
	if err != nil {
		return it, err
	}
	if it, err = mm.insertQueued(it, sender); err != nil || reason == "" || it.Held {
		return it, err
	}
	it.Held = true
	hold := revocation.Hold{At: mm.opts.At, Actor: store.ActorRestore, Reason: reason}
	return it, mm.record.ApplyHold(store.ItemMark{Target: it.Target, Seq: it.Seq}, false, hold)
}

// findHoldReason returns why an item must be held even if the revocation record does not list it, or "".
// The record omits the oldest of very many holds, and has none for mail that the store lacked.
func (mm mailMerger) findHoldReason(it store.Item, sender mailHost) (reason string, err error) {
	stolen, err := mm.isStolen(sender.currentKey)
	switch {
	case err != nil:
		return "", err
	case stolen:
		reason = "sent by a host that was revoked as stolen"
	case it.Held:
		reason = store.WithheldCopy{}.Reason()
	default:
		return "", nil
	}
	released, err := mm.tx.Conn.Exists("SELECT 1 FROM policies WHERE subject = ? AND kind = ? AND value IS NULL", store.WithheldPrefix+it.ID, state.PolicyWithheld)
	if released {
		return "", err
	}
	return reason, err
}

// readStolen reports whether the host with this current key was revoked as stolen.
func (m *merger) readStolen(key wire.PublicKey) (bool, error) {
	host, err := m.readMailHost(key)
	if err != nil || host.enrolment.Live() {
		return false, err
	}
	if _, err := m.tx.Policy(state.PolicyStolen, key.String()); !errors.Is(err, store.ErrNotFound) {
		return err == nil, err
	}
	// Versions before 0.12.0 record a theft only in the relay log.
	entries, err := m.tx.Log("revoke", 0, store.LogKeep)
	return slices.ContainsFunc(entries, func(logged store.Op) bool {
		var e struct {
			Host   struct{ Key wire.PublicKey }
			Change struct{ Stolen bool }
		}
		return json.Unmarshal(logged.Receipt, &e) == nil && e.Change.Stolen && e.Host.Key == key
	}), err
}

// IntoOpenStore adds items from the bucket to a store that is being served, as sqlite.MergeMail describes.
func IntoOpenStore(tx *tables.Tx, items []store.Item, at time.Time) (added []store.Item, err error) {
	m := &merger{tx: tx, opts: Options{At: at}, record: &revocation.Merger{Options: revocation.Options{Tx: tx, At: at}}}
	mm := m.newMailMerger()
	for _, it := range items {
		if it, err = mm.mergeOffsiteItem(it); err != nil {
			return nil, err
		} else if it.Seq != 0 {
			added = append(added, it)
		}
	}
	if len(added) == 0 {
		return nil, nil
	}
	return added, cmp.Or(tx.Conn.FlushInserts(), m.record.HoldIfWithheld(added))
}
