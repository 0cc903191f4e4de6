package storage

import (
	"context"
	"fmt"

	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/errkind"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Resolve returns the folder that an s3:// URL refers to, and the backup's name if the
// URL has one. The key may be zero.
func Resolve(ctx context.Context, s config.Settings, url string, key wire.PublicKey) (*offsite.Folder, string, error) {
	at, err := offsite.ParseURL(url)
	if err != nil {
		return nil, "", errkind.Usage(fmt.Errorf("invalid backup URL: %w", err))
	}
	client := offsite.NewClient(s.S3)
	if err := client.Err(); err != nil {
		return nil, "", errkind.Usage(err)
	}
	return client.Resolve(ctx, at, key)
}
