package restore

import (
	"errors"
	"net"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/backup/internal/backuptest"
	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func TestLeftoverCheckGivesUpOnAHangingBucket(t *testing.T) {
	hanging := testkit.Must(net.Listen("tcp", "127.0.0.1:0"))
	defer hanging.Close()
	o := Options{Key: backuptest.RelayKey}
	o.BackupURL = "s3://bucket/relay"
	o.S3 = offsite.Config{Endpoint: "http://" + hanging.Addr().String(), Region: "auto", AccessKeyID: "id", SecretAccessKey: "secret"}
	r := newRestorer(o)
	r.hadStore, r.recordsTimeout = true, time.Millisecond
	_, err := r.readNewest(t.Context(), "", store.Reader.Info)
	if !errors.Is(err, offsite.ErrUnavailable) {
		t.Fatalf("got %v; want an unavailable bucket", err)
	}
	testkit.Contains(t, "the error", err.Error(), "read s3://bucket/relay/")
}
