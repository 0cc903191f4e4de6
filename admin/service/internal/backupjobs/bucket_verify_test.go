package backupjobs

import (
	"errors"
	"net/http"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/backup/offsite/s3test"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func TestFindOffsiteReportsTheBucketsError(t *testing.T) {
	t.Parallel()
	server := s3test.Start(t)
	server.SetFault(func(w http.ResponseWriter, _ *http.Request, _ http.Handler) {
		s3test.Fail(w, http.StatusForbidden, "AccessDenied")
	})
	client := offsite.NewClient(offsite.Config{
		Endpoint: server.URL, Region: s3test.Region, AccessKeyID: s3test.AccessKeyID, SecretAccessKey: s3test.SecretAccessKey,
	})
	prefix := offsite.Location{Bucket: s3test.Bucket, Key: "relay"}
	// Without Folder.Key, resolving a prefix requires a listing.
	m := &Manager{env: &env{Options: Options{Folder: &backup.Folder{}, Bucket: client.Folder(prefix, wire.PublicKey{1})}}}

	m.Store = testkit.Must(sqlite.Open(t.Context(), sqlite.Options{Dir: t.TempDir(), Key: wire.PublicKey{1}})) // it has no former key
	t.Cleanup(func() { testkit.NoError(t, m.Store.Close()) })
	m.FolderTimeout = time.Minute
	if _, _, err := m.findOffsite(t.Context(), prefix.String()); !errors.Is(err, offsite.ErrRejected) {
		t.Errorf("a refused listing: got %v; want the bucket's refusal", err)
	}
	other := client.Folder(prefix, wire.PublicKey{2})
	if _, _, err := m.findOffsite(t.Context(), other.URL()); !errors.Is(err, errkind.ErrBadRequest) {
		t.Errorf("another relay's folder: got %v; want a bad request", err)
	}
}
