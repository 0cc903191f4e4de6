package daemon

import (
	"context"
	"log/slog"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/admin/service"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/evidence/embedded"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// mergeBucket calls [service.MergeBucket] if there is a bucket. It must precede every read of the
// store's policies. began is a time before the store was opened.
func (s *starter) mergeBucket(ctx context.Context, st service.Store, key wire.PrivateKey, began time.Time, keySource string, log *slog.Logger) error {
	bucket := s.settings.Catalog().Offsite(key.Public())
	if bucket == nil {
		return nil
	}
	var in store.Info
	var setting embedded.Setting
	if err := st.View(ctx, func(r store.Reader) (err error) {
		if in, err = r.Info(); err == nil {
			setting, err = offlineEvidence(r, s.settings)
		}
		return err
	}); err != nil {
		return err
	}
	s.reportProgress("the store is being compared with the bucket")
	created := in.CreatedAt.UnixMilli() >= began.UnixMilli()
	r := relay.Detached(relay.Options{Store: st, Key: key, Limits: s.settings.Limits, Observers: observers(setting), Log: log})
	return service.MergeBucket(ctx, service.MergeOptions{Relay: r, Store: st, Dir: s.settings.StoreDir, Key: key, Log: log, Bucket: bucket,
		Init: s.settings.Platform.Init, ReadOnly: s.settings.S3.ReadOnly, Replaced: created && !strings.HasSuffix(keySource, relay.NewKeySuffix)})
}
