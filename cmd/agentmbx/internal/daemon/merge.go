package daemon

import (
	"context"
	"log/slog"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/storage"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/evidence/embedded"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// mergeBucket calls [admin.MergeBucket] if there is a bucket. It must precede every read of the
// store's policies. began is a time before the store was opened.
func (b *starter) mergeBucket(ctx context.Context, st storage.Store, key wire.PrivateKey, began time.Time, keySource string, log *slog.Logger) error {
	bucket := b.s.Offsite(key.Public())
	if bucket == nil {
		return nil
	}
	var in store.Info
	var setting embedded.Setting
	if err := st.View(ctx, func(r store.Reader) (err error) {
		if in, err = r.Info(); err == nil {
			setting, err = offlineEvidence(r, b.s)
		}
		return err
	}); err != nil {
		return err
	}
	b.reportProgress("the store is being compared with the bucket")
	created := in.CreatedAt.UnixMilli() >= began.UnixMilli()
	r := relay.Detached(relay.Options{Store: st, Key: key, Limits: b.s.Limits, Observers: observers(setting), Log: log})
	return admin.MergeBucket(ctx, admin.MergeOptions{Relay: r, Store: st, Dir: b.s.StoreDir, Key: key, Log: log, Bucket: bucket,
		Init: b.s.Platform.Init, ReadOnly: b.s.S3.ReadOnly, Replaced: created && !strings.HasSuffix(keySource, relay.NewKeySuffix)})
}
