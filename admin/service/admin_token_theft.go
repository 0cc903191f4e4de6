package service

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"path/filepath"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/internal/logtext"
	"github.com/agentmbx/agentmbx/backup/drill"
	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/backup/restore"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/store"
)

// changesOfAKind limits each kind by itself, so that routine entries cannot hide a rare one. Each
// job's runs count as a kind. Downloads have no limit, because any of them may be the thief's.
const changesOfAKind = 10

// describeTheft returns what it could read, even with an error.
func (l *Local) describeTheft(ctx context.Context, t relay.RevokedToken) (*admin.TokenTheft, error) {
	var theft admin.TokenTheft
	gaps, errGaps := admin.LogGaps(ctx, l, admin.LogFilter{Since: t.FirstCreated()})
	err := l.view(ctx, func(snap *snapshot) error {
		theft = admin.TokenTheft{Changes: []admin.TokenChange{}, Omitted: map[string]int{}, LogGaps: gaps}
		hosts, errHosts := snap.relay.HostsAdmittedBy(snap.Reader, t)
		theft.Hosts = append([]relay.JoinRequest{}, hosts...)
		return errors.Join(errHosts, l.readTheftChanges(ctx, &theft, snap, t), readUnloggedChanges(&theft, snap))
	})
	return &theft, errors.Join(errGaps, err)
}

func (l *Local) readTheftChanges(ctx context.Context, theft *admin.TokenTheft, snap *snapshot, t relay.RevokedToken) error {
	type kind struct{ op, job string }
	listed := map[kind]int{}
	return snap.scanLog(ctx, admin.LogFilter{Limit: admin.LogBatch}, func(o store.Op) bool {
		givesAccess := o.Op == "token-create" || o.Op == "invite-create"
		if givesAccess || !bytes.Contains(o.Receipt, []byte(`"token:`)) {
			return true
		}
		actor, summary := logtext.Summarise(o.Receipt)
		job, isCheck := l.classifyJobEntry(o)
		switch k := (kind{o.Op, job}); {
		case isCheck, !t.Acted(actor, o.At):
		case listed[k] == changesOfAKind && o.Op != opDownload:
			theft.Omitted[o.Op]++
		default:
			listed[k]++
			theft.Changes = append(theft.Changes, admin.TokenChange{ID: o.ID, At: o.At, Op: o.Op, Actor: actor, Summary: summary})
		}
		return true
	})
}

// classifyJobEntry returns the job that a log entry has started, if any. isCheck is set for the request
// or the result of a drill or verification of one of the relay's own backups. It is not set for an
// upload or any other file, which the caller has made the relay read, nor for an unreadable entry.
func (l *Local) classifyJobEntry(o store.Op) (job string, isCheck bool) {
	isOwnPath := func(file string) bool {
		return offsite.IsURL(file) || filepath.Dir(file) == filepath.Clean(l.o.Backups.Dir)
	}
	switch o.Op {
	case "drill":
		var r drill.Receipt
		if json.Unmarshal(o.Receipt, &r) != nil {
			return "", false
		}
		return "", r.Source != drill.FromFile || isOwnPath(r.File)
	case "run-job":
		var q struct {
			Job  string
			Args admin.DrillArgs // covers admin.VerifyArgs
		}
		if json.Unmarshal(o.Receipt, &q) != nil || q.Args.Upload != "" {
			return "", false // a kind of its own
		}
		checks := slices.Contains([]string{admin.JobDrill, admin.JobDrillFile, admin.JobVerify}, q.Job)
		isName := filepath.Dir(q.Args.File) == "."
		isOwn := isName || isOwnPath(q.Args.File)
		return q.Job, checks && isOwn
	}
	return "", false
}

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
	err = snap.SearchEnrolments(store.EnrolmentQuery{Revoked: true, CurrentKeys: true}, nil, func(e store.Enrolment) bool {
		if includes(e.RevokedAt) {
			list = append(list, admin.UnloggedChange{At: e.RevokedAt, Op: admin.UnloggedRevocation, Name: e.Name, Fingerprint: e.Key.Fingerprint(), Account: e.Account})
		}
		return true
	})
	return list, err
}
