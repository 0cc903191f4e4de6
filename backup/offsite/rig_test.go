package offsite

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"math/rand/v2"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/offsite/s3test"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

var (
	created = time.Date(2026, 3, 1, 0, 0, 0, 0, time.UTC)
	prefix  = Location{s3test.Bucket, "team a/relay"}
)

func TestMain(m *testing.M) {
	minio.DefaultRetryUnit, minio.DefaultRetryCap = time.Millisecond, time.Millisecond
	os.Exit(m.Run())
}

// rig is one relay's folder on a server.
type rig struct {
	*testing.T
	*Folder
	server *s3test.Server
	key    wire.PrivateKey
	store  time.Time
	taken  int
	init   bool
}

func newRig(t *testing.T) *rig {
	t.Parallel()
	return newRelay(t, s3test.Start(t))
}

func newRelay(t *testing.T, server *s3test.Server) *rig {
	key := testkit.Must(wire.GenerateKey())
	return &rig{T: t, Folder: clientOf(server).Folder(prefix, key.Public()), server: server, key: key, store: created}
}

// clientOf returns a client whose reads outlast a busy machine. With the usual timeout, it would
// also remember a failed read that took half a second, after the test has ended the fault.
func clientOf(s *s3test.Server) *Client {
	c := NewClient(configOf(s))
	c.readTimeout = func(Location) time.Duration { return testkit.Timeout }
	return c
}

func configOf(s *s3test.Server) Config {
	return Config{Endpoint: s.URL, Region: s3test.Region, AccessKeyID: s3test.AccessKeyID, SecretAccessKey: s3test.SecretAccessKey}
}

// local returns a new backup of random bytes. Its local number is always 1, as after
// the loss of a volume.
func (r *rig) local(size int) (Local, []byte) {
	r.taken++
	data := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{byte(r.taken)}).Read(data)
	sum, key := sha256.Sum256(data), r.key.Public()
	return Local{File: bytes.NewReader(data), StoreDir: "/data", StoreCreated: r.store, Manifest: backup.Manifest{
		V: 1, Type: "relay-backup", At: created, N: 1, Bytes: int64(size), SHA256: hex.EncodeToString(sum[:]), Schema: 7,
		RelayKey: key.String(), Fingerprint: key.Fingerprint(), Verified: true,
	}}, data
}

func (r *rig) upload(size int) (Backup, []byte) {
	r.Helper()
	l, data := r.local(size)
	b, err := r.Upload(r.Context(), r.key, l, nil)
	if err != nil {
		r.Fatal(err)
	}
	return b, data
}

func (r *rig) keyOf(b Backup) string { return r.at.join(b.Name).Key }

// wantVerified checks the numbers of the verified backups.
func (r *rig) wantVerified(want ...int64) {
	r.Helper()
	var got []int64
	for _, b := range testkit.Must(r.List(r.Context())) {
		if b.Verified {
			got = append(got, b.Receipt.N)
		}
	}
	if !slices.Equal(got, want) {
		r.Errorf("got verified backups %v; want %v", got, want)
	}
}

// adviceOf returns the advice of a restore from f, without comparing the relays' revocations.
func (r *rig) adviceOf(f *Folder) []string {
	return testkit.Must(f.scan(r.Context(), true)).listAdvice(f.reader, nil)
}
