package service

import (
	"context"
	"crypto/sha256"
	"fmt"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/health"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

// checkRecoverable finds settings with which the relay could not be recovered after the loss of
// its volume. A command may lack the relay's settings, so it checks none.
func (s *survey) checkRecoverable(r store.Reader) error {
	if !s.thorough || !s.l.serving.Load() {
		return nil
	}
	changed, err := s.l.backups.CheckRecipients(r, *s.Job(admin.JobBackup))
	s.add(changed, s.l.checkRehearsal())
	if err != nil || s.l.hasBucket() || s.l.isStaging() { // a staging copy would upload nothing anyway
		return err
	}
	use, err := s.l.readBucketUse(r)
	s.add(health.BucketUnset.If(use != ""))
	return err
}

// longestRehearsal is how long a rehearsal runs before its setting counts as left on.
const longestRehearsal = time.Hour

// checkRehearsal finds a rehearsal. One that lasts or accepts mail may be production.
func (l *Local) checkRehearsal() health.Condition {
	rehearsal := l.isRehearsal()
	inUse := l.o.Now().Sub(l.started) > longestRehearsal || l.o.Relay.Counts().Accepted > 0
	if inUse {
		return health.BucketReadOnly.If(rehearsal)
	}
	return health.Rehearsal.If(rehearsal)
}

// checkIdentity reads the identity's file only in a thorough survey of a serving relay.
func (s *survey) checkIdentity() {
	s.add(health.BackupMixedAgeKeys.If(s.l.o.MixedAgeKeys))
	if s.thorough {
		s.add(s.l.backups.CheckIdentity(s.l.serving.Load()))
	} else {
		s.add(health.BucketIdentity.If(s.l.monitor.Has(health.BucketIdentity)))
	}
}

func (l *Local) hasBucket() bool { return l.o.Offsite != nil || l.o.ReadOnlyBucket != "" }

// readBucketUse returns a digest that changes whenever the store uses a bucket. It returns "" if
// the relay neither has used nor expects one, or if the operator has dismissed it since.
func (l *Local) readBucketUse(r store.Reader) (string, error) {
	return readBucketUse(r, l.o.RestoreIfEmpty)
}

// HasUsedBucket reports whether the store has used a bucket that the operator has not dismissed since.
func HasUsedBucket(ctx context.Context, st Store) (bool, error) {
	use, err := store.View(ctx, st, func(r store.Reader) (string, error) { return readBucketUse(r, false) })
	return use != "", err
}

func readBucketUse(r store.Reader, restoreIfEmpty bool) (string, error) {
	writer, err := store.State(r, state.OffsiteWriter)
	expected := writer != nil || restoreIfEmpty
	if err != nil || !expected {
		return "", err
	}
	digest := fmt.Sprintf("%x", sha256.Sum256(writer))
	dismissed, err := store.StateJSON[string](r, state.BucketDismissed)
	if err != nil || dismissed == digest {
		return "", err
	}
	return digest, nil
}

func init() { registerAcknowledgement(health.BucketUnset, (*Local).dismissBucket) }

// dismissBucket ends the condition BucketUnset.
func (l *Local) dismissBucket(ctx context.Context, a admin.AcknowledgeAction) (admin.AcknowledgeResult, error) {
	err := l.applyLogged(ctx, opAcknowledge, a.Action, a.DryRun, func(tx store.Tx, _ time.Time, h logHeader) (any, error) {
		use, err := l.readBucketUse(tx)
		if err != nil {
			return nil, err
		}
		if use == "" || l.hasBucket() {
			return nil, fmt.Errorf("%w: the relay has not lost a bucket", errkind.ErrNotFound)
		}
		return acknowledgeLogEntry{h, a.ID, []string{}}, store.SetStateJSON(tx, state.BucketDismissed, use)
	})
	if err != nil {
		return admin.AcknowledgeResult{}, err
	}
	l.monitor.Wake()
	return admin.AcknowledgeResult{Condition: l.exportCondition(health.BucketUnset.If(true)), DryRun: a.DryRun}, nil
}
