package relay

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/wire"
)

const (
	// accountPrefix starts the subject of an account's policy. Without it, the policy of an
	// account that is named like a host key would move when that key is rotated.
	accountPrefix = "account:"
	maxAccount    = 200 // characters, as in a token
	accountBatch  = 200 // enrolments or items in one read or transaction
)

// AccountState records whether an account is blocked or was purged.
type AccountState struct {
	Block *AccountBlock `json:"block,omitempty"`
	Purge *Purge        `json:"purge,omitempty"` // the latest purge; kept after an unblock
}

// AccountBlock refuses every host of an account.
type AccountBlock struct {
	Since  time.Time `json:"since"`
	Actor  string    `json:"actor"`
	Reason string    `json:"reason"` // sent to the account's hosts
}

// accountEntry is the log entry of a change to an account.
type accountEntry struct {
	Account string `json:"account"`
	PurgeCounts
}

// CheckAccount returns [ErrBadAction] unless account is 1 to 200 printable characters.
func CheckAccount(account string) error {
	if account == "" || wire.UTF16Len(account) > maxAccount || !utf8.ValidString(account) || !display.Printable(account) {
		return fmt.Errorf("%w: an account must be 1 to %d printable characters", ErrBadAction, maxAccount)
	}
	return nil
}

// ReadAccountState returns an account's state, or the zero value if it was never
// blocked or purged.
func ReadAccountState(v store.Reader, account string) (s AccountState, err error) {
	if account != "" {
		s, _, err = readPolicy[AccountState](v, state.PolicyAccount, accountPrefix+account)
	}
	return s, err
}

// HasAccountStates reports whether any account is blocked or was purged.
func HasAccountStates(v store.Reader) (found bool, err error) {
	err = listPolicies(v, state.PolicyAccount, "", func(string, AccountState) bool { found = true; return false })
	return found, err
}

// AccountBlocks calls each for every blocked account. each must not read the store.
func AccountBlocks(v store.Reader, each func(account string, b AccountBlock)) error {
	return listPolicies(v, state.PolicyAccount, "", func(subject string, s AccountState) bool {
		if s.Block != nil {
			each(strings.TrimPrefix(subject, accountPrefix), *s.Block)
		}
		return true
	})
}

func (tx *txn) setAccountState(account string, s AccountState) error {
	if s == (AccountState{}) {
		return tx.removePolicy(state.PolicyAccount, accountPrefix+account)
	}
	return tx.setPolicy(state.PolicyAccount, accountPrefix+account, s)
}

// NextAccount returns the first account greater than after that has an enrolment or
// an AccountState, or "".
func NextAccount(v store.Reader, after string) (next string, err error) {
	next, err = v.NextAccount(after)
	if ignoreNotFound(err) != nil {
		return "", err
	}
	err = listPolicies(v, state.PolicyAccount, accountPrefix+after, func(subject string, _ AccountState) bool {
		if account := strings.TrimPrefix(subject, accountPrefix); next == "" || account < next {
			next = account
		}
		return false
	})
	return next, err
}

// AccountEnrolments calls each for the enrolments of an account, including revoked and
// former keys, until it returns an error. each may read the store.
func AccountEnrolments(v store.Reader, account string, each func(store.Enrolment) error) error {
	var after wire.PublicKey
	for {
		list, err := v.AccountEnrolments(account, after, accountBatch)
		if err != nil {
			return err
		}
		for _, e := range list {
			if err := each(e); err != nil {
				return err
			}
			after = e.Key
		}
		if len(list) < accountBatch {
			return nil
		}
	}
}

// checkNotBlocked returns a refusal if one of the accounts is blocked.
func checkNotBlocked(v store.Reader, kind Kind, accounts ...string) error {
	for _, account := range accounts {
		s, err := ReadAccountState(v, account)
		if err != nil {
			return err
		}
		if s.Block != nil {
			return deniedError(kind, "this host's account is blocked: "+s.Block.Reason)
		}
	}
	return nil
}

// checkAccounts refuses to enrol a key for an account, directly or by a rotation, if that
// account or the key's previous one is blocked.
func checkAccounts(v store.Reader, key wire.PublicKey, account string, kind Kind) error {
	previous, _, errAccount := accountOfKey(v, key)
	errBlocked := checkNotBlocked(v, kind, previous, account)
	return cmp.Or(errAccount, errBlocked)
}

// BlockAccount refuses every request and enrolment of an account's hosts, and ends
// their long polls. Their mail stays queued. The account need not have a host yet.
func (r *Control) BlockAccount(ctx context.Context, account string, act Action) (changed bool, err error) {
	return r.changeAccount(ctx, "block-account", account, act, func(tx *txn, s *AccountState, entry *actionEntry) (bool, error) {
		if s.Block != nil && s.Block.Reason == act.Reason {
			return false, nil
		}
		s.Block = &AccountBlock{Since: entry.at, Actor: act.Actor, Reason: act.Reason}
		return true, tx.reportBlocked(account)
	})
}

// UnblockAccount ends a block. The keys of a purged account stay revoked.
func (r *Control) UnblockAccount(ctx context.Context, account string, act Action) (changed bool, err error) {
	return r.changeAccount(ctx, "unblock-account", account, act, func(_ *txn, s *AccountState, _ *actionEntry) (bool, error) {
		if s.Purge != nil && s.Purge.FinishedAt.IsZero() {
			return false, newError(Conflict, "PURGING", "the account is being purged: unblock it when the purge has finished")
		}
		blocked := s.Block != nil
		s.Block = nil
		return blocked, nil
	})
}

// changeAccount runs an admin action that applies edit to an account's state and stores the
// result if edit reports a change.
func (r *Control) changeAccount(ctx context.Context, op, account string, act Action, edit func(*txn, *AccountState, *actionEntry) (bool, error)) (changed bool, err error) {
	if err := CheckAccount(account); err != nil {
		return false, err
	}
	err = r.runAdminAction(ctx, op, act, func(tx *txn, entry *actionEntry) (bool, error) {
		s, err := ReadAccountState(tx, account)
		if err != nil {
			return false, err
		}
		if changed, err = edit(tx, &s, entry); err != nil || !changed {
			return false, err
		}
		entry.Change = accountEntry{Account: account}
		return true, tx.setAccountState(account, s)
	})
	return changed && err == nil, err
}

// reportBlocked notifies the observers and long polls of an account's hosts.
func (tx *txn) reportBlocked(account string) error {
	list, err := tx.AccountEnrolments(account, wire.PublicKey{}, maxDeniedEffects+1)
	if err != nil {
		return err
	}
	if len(list) > maxDeniedEffects {
		return tx.emitEffect(Effect{Kind: Denied, Count: maxDeniedEffects})
	}
	for _, e := range list {
		if !e.Live() {
			continue
		}
		if err := tx.emitEffect(Effect{Kind: Denied, Host: e.Key}); err != nil {
			return err
		}
	}
	return nil
}
