package admintest

import (
	"testing"

	"github.com/agentmbx/agentmbx/admin/service"
	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/backup/offsite/s3test"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Bucket is an S3 server on loopback, with a client.
type Bucket struct {
	*s3test.Server
	client *offsite.Client
}

// StartBucket starts a server that ends with the test.
func StartBucket(t testing.TB) *Bucket {
	t.Helper()
	server := s3test.Start(t)
	return &Bucket{Server: server, client: offsite.NewClient(offsite.Config{
		Endpoint: server.URL, Region: s3test.Region, AccessKeyID: s3test.AccessKeyID, SecretAccessKey: s3test.SecretAccessKey,
	})}
}

// Folder returns a relay's folder, with nothing cached.
func (b *Bucket) Folder(key wire.PublicKey) *offsite.Folder {
	return b.client.Folder(offsite.Location{Bucket: s3test.Bucket, Key: "relay"}, key)
}

// Use makes an admin service keep unencrypted backups and its revocations in the bucket.
func (b *Bucket) Use(o *service.Options) {
	o.AllowUnencrypted = true
	o.Offsite = &service.Offsite{Folder: b.Folder(o.Key.Public())}
}
