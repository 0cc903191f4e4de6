package offsite

import (
	"testing"

	"github.com/minio/minio-go/v7"

	"github.com/agentmbx/agentmbx/backup/offsite/s3test"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// The test is serial, so that with MinIO the second round gets the server of the first.
func TestServerKeepsNothingOfAnEarlierTest(t *testing.T) {
	for _, round := range []string{"first", "second"} {
		t.Run(round, func(t *testing.T) {
			s, ctx := s3test.Start(t), t.Context()
			testkit.Equal(t, "objects", len(s.Keys()), 0)
			testkit.Equal(t, "uploads", len(s.Uploads()), 0)
			testkit.Equal(t, "versioning", testkit.Must(s.S3.GetBucketVersioning(ctx, s3test.Bucket)).Enabled(), false)

			testkit.NoError(t, s.S3.EnableVersioning(ctx, s3test.Bucket))
			s.Put("object", []byte("data"))
			testkit.Must(s.S3.NewMultipartUpload(ctx, s3test.Bucket, "upload", minio.PutObjectOptions{}))
			testkit.Equal(t, "its own uploads", len(s.Uploads()), 1)
		})
	}
}
