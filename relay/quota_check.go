package relay

import (
	"github.com/agentmbx/agentmbx/relay/internal/telemetry"
	"github.com/agentmbx/agentmbx/relay/store"
)

// checkQuotas checks that every new copy of an item fits, and rejects the item for the
// first limit that it exceeds. Usage is counted only by verified identities: the target's
// key, the sender's key within that queue, and the target's account.
func (b *pushBatch) checkQuotas(targets []preparedTarget, known []store.Dedup) (pushOutcome, error) {
	copies := map[string][]queueChange{} // of this item, by account
	for i, pt := range targets {
		if known[i].Seq != 0 {
			continue
		}
		t, one := b.targets[pt.key], store.Usage{Items: 1, Bytes: int64(len(pt.wire))}
		refusal, err := b.checkQueue(t, one)
		if err == nil && refusal == "" && t.Account != "" {
			copies[t.Account] = append(copies[t.Account], queueChange{t.Enrolment, b.from.Key, one})
			refusal, err = b.checkAccount(t, copies[t.Account])
		}
		if err != nil {
			return pushOutcome{}, err
		}
		if refusal != "" {
			return rejectedOutcome(&itemError{class: telemetry.ClassQuota, reason: telemetry.ReasonQuota + refusal}, t.Key), nil
		}
	}
	return pushOutcome{}, nil
}

// fits reports whether a limit allows the usage after a push of more, and notes a queue that is
// full or nearly so. An unpaired sender's refused mail does not make a queue count as full.
func (b *pushBatch) fits(t *pushTarget, id queueID, limit Quota, after, more store.Usage) bool {
	if !limit.allows(after) {
		if !t.unpaired {
			b.r.fullQueues.recordRejection(id, b.now, more)
		}
		return false
	}
	b.watchIfNearlyFull(id, limit, after)
	return true
}

func (b *pushBatch) watchIfNearlyFull(id queueID, limit Quota, u store.Usage) {
	if limit.percentUsed(u) >= nearlyFullPercent {
		b.r.fullQueues.watchQueue(id, b.now)
	}
}

// exceededText is the refusal of usage that exceeds a limit. Hosts match its first words.
func exceededText(limit Quota, u store.Usage, subject string) string {
	if u.Items > limit.Items {
		return "queue depth exceeded for " + subject
	}
	return "queue bytes exceeded for " + subject
}

const shareExceeded = "sender share exceeded for "

// checkQueue returns a refusal if one more copy would exceed a target's queue or the sender's share of it.
func (b *pushBatch) checkQueue(t *pushTarget, one store.Usage) (refusal string, err error) {
	if t.limits == nil {
		l, err := b.r.limitsOf(b, t.Enrolment)
		if err != nil {
			return "", err
		}
		t.limits = &l
	}
	host := QuotaSubject{Host: t.Key}
	queue, err := b.QueueUsage(t.Key)
	if err != nil {
		return "", err
	}
	if after := queue.Plus(one); !b.fits(t, queueID{QuotaSubject: host}, t.limits.queue, after, one) {
		return exceededText(t.limits.queue, after, t.Name), nil
	}
	share, err := b.senderUsage(t)
	if err != nil {
		return "", err
	}
	if !b.fits(t, queueID{host, b.from.Key}, t.limits.share, share.Plus(one), one) {
		return shareExceeded + t.Name, nil
	}
	return "", nil
}

// senderUsage returns what the sender has in a target's queue under all its keys.
func (b *pushBatch) senderUsage(t *pushTarget) (store.Usage, error) {
	if t.formerShare == nil {
		former, err := b.FormerShareUsage(t.Key, b.from.Key)
		if err != nil {
			return former, err
		}
		t.formerShare = &former
	}
	u, err := b.ShareUsage(t.Key, b.from.Key)
	return u.Plus(*t.formerShare), err
}

// checkAccount returns a refusal if an item's copies do not fit in a target's account. The last
// of them is for t, and the others have been checked.
func (b *pushBatch) checkAccount(t *pushTarget, copies []queueChange) (refusal string, err error) {
	stored, err := b.AccountUsage(t.Account)
	if err != nil {
		return "", err
	}
	queue, err := b.QueueUsage(t.Key)
	if err != nil {
		return "", err
	}
	quota, last := t.limits.account, copies[len(copies)-1]
	total := applyChanges(stored, copies)
	id := queueID{QuotaSubject: QuotaSubject{Account: t.Account}}
	fitsUnpaired := func(counted, unpaired, queueBefore store.Usage) bool {
		if !quota.dividedBy(2).allows(counted) { // such mail must never be what fills an account
			return false
		}
		return quota.allowsUnpaired(unpaired) && t.limits.queue.allowsUnpaired(queueBefore.Plus(last.usage))
	}
	if t.unpaired && fitsUnpaired(total, total, queue) {
		return "", nil
	}
	if !t.unpaired && quota.allows(total) {
		b.watchIfNearlyFull(id, quota, total)
		return "", nil
	}

	m, err := b.mailOfAccount(t.Account)
	if err != nil {
		return "", err
	}
	after, err := m.totalAfter(copies)
	if err != nil {
		return "", err
	}
	host, class, err := m.classify(last)
	if err != nil {
		return "", err
	}
	subject, wanted := t.Name+"'s account", after.counted(quota)
	isMember := b.from.Account == t.Account
	switch class {
	case unpairedMail:
		// This mail becomes inactive if its target is revoked, and must not use up that allowance.
		if quota.times(inactiveQuotas-1).allows(total) && fitsUnpaired(wanted, after[unpairedMail], host.usage[unpairedMail]) {
			return "", nil
		}
		return shareExceeded + t.Name + ", which has not paired with this host", nil
	case inactiveMail:
		wanted = after.inactiveDemand(quota)
		if quota.allows(wanted) {
			return "", nil
		}
		if isMember {
			subject = t.Name + ", which is denied"
		}
	default:
		if b.fits(t, id, quota, wanted, subtractUsage(wanted, m.total.counted(quota))) {
			return "", nil
		}
		if largest := m.describeLargest(t.Name, quota, wanted); isMember || largest == t.Name {
			subject = largest
		}
	}
	return "owner " + exceededText(quota, wanted, subject), nil
}

func applyChanges(u store.Usage, changes []queueChange) store.Usage {
	for _, c := range changes {
		u = u.Plus(c.usage)
	}
	return u
}

// exceedsQuota reports whether adding a notice of the given size, while removing leaving,
// would exceed the quota of a host or its account.
func (tx *txn) exceedsQuota(e store.Enrolment, size int64, leaving store.Item) (bool, error) {
	l, err := tx.r.limitsOf(tx, e)
	if err != nil {
		return true, err
	}
	notice := queueChange{e, tx.r.pub, store.Usage{Items: 1, Bytes: size}}
	freed := store.Usage{Items: -1, Bytes: -leaving.Size}
	queue, err := tx.QueueUsage(e.Key)
	if leaving.Target == e.Key {
		queue = queue.Plus(freed)
	}
	if err != nil || !l.queue.allows(queue.Plus(notice.usage)) {
		return true, err
	}
	if e.Account == "" {
		return false, nil
	}
	target, err := tx.Enrolment(leaving.Target)
	if ignoreNotFound(err) != nil {
		return true, err
	}
	changes := []queueChange{notice}
	if target.Account == e.Account {
		changes = append(changes, queueChange{target, leaving.Sender, freed})
	}
	fits, err := tx.noticeFitsAccount(l.account, changes)
	return !fits, err
}

// noticeFitsAccount is like checkAccount for a notice, which is the first of changes.
func (tx *txn) noticeFitsAccount(quota Quota, changes []queueChange) (bool, error) {
	notice := changes[0]
	stored, err := tx.AccountUsage(notice.target.Account)
	if err != nil || quota.allows(applyChanges(stored, changes)) {
		return err == nil, err
	}
	m, err := tx.mailOfAccount(notice.target.Account)
	if err != nil {
		return false, err
	}
	after, err := m.totalAfter(changes)
	if err != nil {
		return false, err
	}
	_, class, err := m.classify(notice)
	if class == inactiveMail {
		return quota.allows(after.inactiveDemand(quota)), err
	}
	return quota.allows(after.counted(quota)), err
}
