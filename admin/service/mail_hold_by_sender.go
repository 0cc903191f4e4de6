package service

import (
	"context"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay"
)

// ChangeMailBatch implements [admin.API].
func (l *Local) ChangeMailBatch(ctx context.Context, a admin.MailBatchAction) (relay.MailBatch, error) {
	if err := validateHostAction(a.HostAction, a.Op != relay.MailRelease); err != nil {
		return relay.MailBatch{}, err
	}
	var b relay.MailBatch
	err := l.backups.RetryWithSpace(ctx, a.DryRun, func() (err error) {
		b, err = l.o.Relay.ChangeSenderMail(ctx, a.Key, a.Op, a.After, a.ForRelay(a.DryRun))
		return err
	})
	return b, translateError(err)
}
