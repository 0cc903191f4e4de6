package relay

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// A purge first blocks an account, then revokes its keys and marks them
// store.AuthorizedPurging, and then removes the data of the marked keys. A restore
// marks the keys again, so the same steps also clean a restored store.

// purgeBatchesPerCall is how many transactions one call of ContinuePurge runs.
const purgeBatchesPerCall = 20

// Purge describes the purge of an account.
type Purge struct {
	StartedAt  time.Time `json:"started_at"`
	FinishedAt time.Time `json:"finished_at,omitzero"` // updated if a restore repeats the purge
	Actor      string    `json:"actor"`
	Reason     string    `json:"reason"`
	PurgeCounts
}

// PurgeCounts counts what a purge removes.
type PurgeCounts struct {
	Keys        int64 `json:"keys,omitempty"`         // including former and forgotten ones
	Sent        int64 `json:"sent,omitempty"`         // items from the account to other hosts
	Received    int64 `json:"received,omitempty"`     // items in the account's queues
	Notices     int64 `json:"notices,omitempty"`      // expiry notices queued for senders
	SendersFull int64 `json:"senders_full,omitempty"` // notices that did not fit into the sender's queue
	DedupRows   int64 `json:"dedup_rows,omitempty"`
}

// PurgeProgress is the position of an unfinished purge.
type PurgeProgress struct {
	Stage string `json:"stage"`
	Step  int    `json:"step"` // stages finished
	Steps int    `json:"steps"`
	PurgeCounts
}

// purgeCursor is stored with each batch, so that a purge resumes where it stopped.
type purgeCursor struct {
	Epoch  string      `json:"epoch"` // if the epoch differs, the store may have been restored
	Stage  int         `json:"stage"`
	Counts PurgeCounts `json:"counts"`
	purgePosition
}

// purgePosition is the position within a stage.
type purgePosition struct {
	Key     wire.PublicKey `json:"key,omitzero"`       // the last key that is done
	Subject string         `json:"subject,omitempty"`  // the last policy that was read
	SignIns bool           `json:"sign_ins,omitempty"` // that policy is a list of sign-ins
	Scan    shareScan      `json:"scan,omitzero"`
	Dedup   store.DedupKey `json:"dedup,omitzero"`
}

// shareScan is the position in a queue that is searched for the items of a sender.
type shareScan struct {
	Sender wire.PublicKey `json:"sender"`
	Target wire.PublicKey `json:"target"`
	Seq    int64          `json:"seq"`
}

func readPurgeCursor(v store.Reader, account string) (cur purgeCursor, err error) {
	in, err := v.Info()
	if err != nil {
		return cur, err
	}
	b, err := store.State(v, state.PurgeCursor+account)
	if err != nil {
		return cur, err
	}
	// Every stage can be repeated, so starting over is always safe.
	if json.Unmarshal(b, &cur) != nil || cur.Epoch != in.Epoch || cur.Stage < 0 || cur.Stage >= len(purgeStages) {
		cur = purgeCursor{Epoch: in.Epoch, Counts: cur.Counts}
	}
	return cur, nil
}

// purgePending reports whether an account has data to purge, and whether its purge has
// never finished. A purge may revoke further keys only while it is unfinished.
func purgePending(v store.Reader, account string) (pending, unfinished bool, err error) {
	if _, unfinished, err = readPolicy[struct{}](v, state.PolicyPurging, accountPrefix+account); unfinished || err != nil {
		return unfinished, unfinished, err
	}
	keys, err := v.PurgingKeys(account, wire.PublicKey{}, 1)
	return len(keys) > 0, false, err
}

// ReadPurgeProgress returns the progress of an account's purge, or nil if
// [Control.ContinuePurge] has no work for it.
func ReadPurgeProgress(v store.Reader, account string) (*PurgeProgress, error) {
	if pending, _, err := purgePending(v, account); err != nil || !pending {
		return nil, err
	}
	cur, err := readPurgeCursor(v, account)
	return &PurgeProgress{purgeStages[cur.Stage].name, cur.Stage, len(purgeStages), cur.Counts}, err
}

// NextPurge returns an account for which [Control.ContinuePurge] has work. The account
// may be empty even if ok is true; see [store.AccountReader].
func NextPurge(v store.Reader) (account string, ok bool, err error) {
	err = listPolicies(v, state.PolicyPurging, "", func(subject string, _ struct{}) bool {
		account, ok = strings.TrimPrefix(subject, accountPrefix), true
		return false
	})
	if ok || err != nil {
		return account, ok, err
	}
	account, err = v.PurgingAccount()
	return account, err == nil, ignoreNotFound(err)
}

// PlanPurge counts the keys and items that a purge of an account would remove now.
func PlanPurge(v store.Reader, account string) (n PurgeCounts, err error) {
	keys, err := accountKeys(v, account)
	n.Keys = int64(len(keys))
	if err != nil {
		return n, err
	}
	for key := range keys {
		queue, errQueue := v.QueueUsage(key)
		n.Received += queue.Items
		errShares := v.SharesOf(key, wire.PublicKey{}, func(target wire.PublicKey, u store.Usage) bool {
			if !keys[target] {
				n.Sent += u.Items
			}
			return true
		})
		if err := errors.Join(errQueue, errShares); err != nil {
			return n, err
		}
	}
	return n, nil
}

// accountKeys returns the keys that a purge of an account would remove.
func accountKeys(v store.Reader, account string) (map[wire.PublicKey]bool, error) {
	found, _, errForgotten := forgottenKeys(v, account, "", math.MaxInt)
	signedIn, _, errSignIns := policyKeys(v, state.PolicySignIns, "", math.MaxInt, func(list signIns) bool { return list.current().Account == account })
	errEnrolled := AccountEnrolments(v, account, func(e store.Enrolment) error {
		found = append(found, e.Key)
		return nil
	})
	if err := errors.Join(errForgotten, errSignIns, errEnrolled); err != nil {
		return nil, err
	}
	keys := map[wire.PublicKey]bool{}
	for _, key := range append(found, signedIn...) {
		ofHost, _, err := keysToPurge(v, account, key)
		if err != nil {
			return nil, err
		}
		for _, k := range ofHost {
			keys[k] = true
		}
	}
	return keys, nil
}

// StartPurge blocks an account and records that it is to be purged; ContinuePurge does
// the work. It reports false if that purge has already started. It returns ErrDetached
// without the relay's key, which signs the notices.
func (r *Control) StartPurge(ctx context.Context, account string, act Action) (started bool, err error) {
	if r.lacksKey() {
		return false, fmt.Errorf("purge: %w", ErrDetached)
	}
	return r.changeAccount(ctx, "purge-account", account, act, func(tx *txn, s *AccountState, entry *actionEntry) (bool, error) {
		if _, unfinished, err := purgePending(tx, account); err != nil || unfinished {
			return false, err
		}
		s.Block = &AccountBlock{Since: entry.at, Actor: act.Actor, Reason: "it was removed from this relay"}
		s.Purge = &Purge{StartedAt: entry.at, Actor: act.Actor, Reason: act.Reason}
		if err := tx.SetState(state.PurgeCursor+account, nil); err != nil {
			return false, err
		}
		if err := tx.setPolicy(state.PolicyPurging, accountPrefix+account, struct{}{}); err != nil {
			return false, err
		}
		return true, tx.reportBlocked(account)
	})
}

// ContinuePurge runs a few short transactions of an account's purge and reports whether
// the purge is finished. Calls may overlap.
func (r *Control) ContinuePurge(ctx context.Context, account string) (finished bool, err error) {
	if r.lacksKey() {
		return false, fmt.Errorf("purge: %w", ErrDetached)
	}
	p := purger{account: account, limit: r.batchSize(accountBatch)}
	for n := 0; n < purgeBatchesPerCall && !finished; n++ {
		err := r.update(ctx, func(tx *txn) (err error) { finished, err = p.runBatch(tx); return err })
		if err == nil && !finished && p.Stage == len(purgeStages)-1 && !p.rejectionsRemoved {
			err = r.forgetRejections(ctx, p.keys) // runs its own transactions
			p.rejectionsRemoved = err == nil
		}
		if isStoreFull(err) && p.limit > 1 {
			finished, p.limit = false, max(p.limit/4, 1)
		} else if err != nil {
			return false, fmt.Errorf("purge: %w", err)
		}
	}
	return finished, nil
}

// runBatch runs the next batch and stores the cursor.
func (p *purger) runBatch(tx *txn) (finished bool, err error) {
	var pending bool
	if pending, p.unfinished, err = purgePending(tx, p.account); err != nil || !pending {
		return err == nil, err
	}
	if p.purgeCursor, err = readPurgeCursor(tx, p.account); err != nil {
		return false, err
	}
	p.txn = tx
	if !tx.Room() {
		p.limit = min(p.limit, lowSpaceBatch)
	}
	stage := purgeStages[p.Stage]
	done, err := stage.run(p)
	if err != nil {
		return false, fmt.Errorf("%s: %w", stage.name, err)
	}
	if done {
		p.Stage, p.purgePosition = p.Stage+1, purgePosition{}
	}
	if p.Stage == len(purgeStages) {
		return true, p.recordResult()
	}
	return false, store.SetStateJSON(tx, state.PurgeCursor+p.account, p.purgeCursor)
}

// recordResult marks the purge as finished and logs it. It runs in the transaction that
// unmarks the last key.
func (p *purger) recordResult() error {
	if err := p.SetState(state.PurgeCursor+p.account, nil); err != nil {
		return err
	}
	s, err := ReadAccountState(p.txn, p.account)
	if err != nil || s.Purge == nil {
		return err
	}
	now := p.r.now()
	s.Purge.FinishedAt = now
	entry := newActionEntry("account-purged", s.Purge.Actor, s.Purge.Reason, now)
	entry.Change = accountEntry{p.account, p.Counts}
	if p.unfinished {
		s.Purge.PurgeCounts = p.Counts
		for _, kind := range state.PolicyKinds {
			if kind.Subject != state.OfAccount || kind.Purge != state.Remove {
				continue
			}
			if err := p.removePolicy(kind.Name, accountPrefix+p.account); err != nil {
				return err
			}
		}
	}
	errState := p.setAccountState(p.account, s)
	errLog := p.logAction(entry)
	return errors.Join(errState, errLog)
}
