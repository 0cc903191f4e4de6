package storage

import (
	"errors"
	"net"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

func TestLeftoverCheckGivesUpOnAHangingBucket(t *testing.T) {
	hanging := testkit.Must(net.Listen("tcp", "127.0.0.1:0"))
	defer hanging.Close()
	var s config.Settings
	s.BackupURL = "s3://bucket/relay"
	s.S3 = offsite.Config{Endpoint: "http://" + hanging.Addr().String(), Region: "auto", AccessKeyID: "id", SecretAccessKey: "secret"}
	r := &restorer{s: s, hadStore: true, recordsTimeout: time.Millisecond}
	_, err := r.usedInBucket(t.Context(), testkit.Must(wire.GenerateKey()).Public(), "")
	if !errors.Is(err, offsite.ErrUnavailable) {
		t.Fatalf("got %v; want an unavailable bucket", err)
	}
	testkit.Contains(t, "the error", err.Error(), "read s3://bucket/relay/")
}
