package service

import (
	"errors"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/backup/restore"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
)

// unloggedOfAKind limits each kind by itself, like changesOfAKind. It is higher, because the
// log has no other list of them.
const unloggedOfAKind = 50

// readUnloggedChanges lists the blocks and revocations that were made during theft.LogGaps, and are still in effect.
func readUnloggedChanges(theft *admin.TokenTheft, snap *snapshot) error {
	if len(theft.LogGaps) == 0 {
		return nil
	}
	isInGap := func(at time.Time) bool {
		return slices.ContainsFunc(theft.LogGaps, func(g restore.LogGap) bool { return g.Contains(at) })
	}
	blocks, errBlocks := snap.blocksDuring(isInGap)
	accounts, errAccounts := snap.accountBlocksDuring(isInGap)
	revocations, errRevocations := snap.revocationsDuring(isInGap)
	all := slices.Concat(blocks, accounts, revocations)
	slices.SortStableFunc(all, func(a, b admin.UnloggedChange) int { return b.At.Compare(a.At) })
	theft.UnattributedOmitted = map[string]int{}
	listed := map[string]int{}
	for _, c := range all {
		if listed[c.Op] == unloggedOfAKind {
			theft.UnattributedOmitted[c.Op]++
			continue
		}
		listed[c.Op]++
		theft.Unattributed = append(theft.Unattributed, c)
	}
	return errors.Join(errBlocks, errAccounts, errRevocations)
}

// blocksDuring omits the denials of the accounts issuer, which no admin token can add.
func (snap *snapshot) blocksDuring(includes func(time.Time) bool) (list []admin.UnloggedChange, err error) {
	if err := snap.Denials("", 0, func(d store.Denial) bool {
		if d.Source == relay.SourceOperator && includes(d.AddedAt) && isInForce(d, snap.now) {
			list = append(list, admin.UnloggedChange{At: d.AddedAt, Op: admin.UnloggedBlock, Fingerprint: d.HostFP, ClientID: d.ClientID, Reason: d.Reason})
		}
		return true
	}); err != nil {
		return list, err
	}
	for i, c := range list {
		hosts, err := snap.ByFingerprint(c.Fingerprint, 1)
		if err != nil {
			return list, err
		}
		if len(hosts) > 0 {
			list[i].Name = hosts[0].Name
		}
	}
	return list, nil
}

func (snap *snapshot) accountBlocksDuring(includes func(time.Time) bool) (list []admin.UnloggedChange, err error) {
	err = relay.AccountBlocks(snap.Reader, func(account string, b relay.AccountBlock) {
		if includes(b.Since) {
			list = append(list, admin.UnloggedChange{At: b.Since, Op: admin.UnloggedAccountBlock, Account: account, Reason: b.Reason})
		}
	})
	return list, err
}

// revocationsDuring omits the keys that a rotation has retired.
func (snap *snapshot) revocationsDuring(includes func(time.Time) bool) (list []admin.UnloggedChange, err error) {
	var revoked []store.Enrolment
	if err := snap.Enrolments(nil, func(e store.Enrolment) bool {
		if !e.Live() && includes(e.RevokedAt) {
			revoked = append(revoked, e)
		}
		return true
	}); err != nil {
		return nil, err
	}
	for _, e := range revoked {
		current, err := snap.Reader.CurrentKey(e.Key)
		if err != nil {
			return list, err
		}
		if current == e.Key {
			list = append(list, admin.UnloggedChange{At: e.RevokedAt, Op: admin.UnloggedRevocation, Name: e.Name, Fingerprint: e.Key.Fingerprint(), Account: e.Account})
		}
	}
	return list, nil
}
