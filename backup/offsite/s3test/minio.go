package s3test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"syscall"
	"testing"

	"github.com/minio/minio-go/v7"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// minioProcess is a running MinIO.
type minioProcess struct {
	address string
	shell   *exec.Cmd
	input   io.Closer // closing it stops the server and removes its folder
}

// idle holds the servers of finished tests, without buckets. Starting one takes longer than most tests.
var idle = make(chan *minioProcess, 8)

// borrowMinIO returns the address of a MinIO that has no buckets.
func (s *Server) borrowMinIO(program string) (address string) {
	s.t.Helper()
	var p *minioProcess
	select {
	case p = <-idle:
	default:
		p = startMinIO(s.t, program)
	}
	s.t.Cleanup(func() {
		if err := s.reset(); err != nil {
			s.t.Logf("MinIO is not reused: %v", err)
			p.stop(s.t)
			return
		}
		select {
		case idle <- p:
		default:
			p.stop(s.t)
		}
	})
	return p.address
}

// reset removes the bucket. It returns an error if another test could see anything of this one.
func (s *Server) reset() error {
	if s.t.Failed() {
		return errors.New("the test failed")
	}
	if s.interrupted.Load() {
		return errors.New("a write was interrupted")
	}
	ctx := context.Background()
	buckets, err := s.S3.ListBuckets(ctx)
	if err != nil {
		return err
	}
	if len(buckets) != 1 {
		return fmt.Errorf("it has %d buckets", len(buckets))
	}
	for u := range s.S3.ListIncompleteUploads(ctx, Bucket, "", true) { // they would outlive the bucket
		err = errors.Join(err, u.Err, s.S3.AbortMultipartUpload(ctx, Bucket, u.Key, u.UploadID))
	}
	return errors.Join(err, s.S3.RemoveBucketWithOptions(ctx, Bucket, minio.RemoveBucketOptions{ForceDelete: true}))
}

// serveScript runs a server in a new folder until standard input closes, as it does when the
// test binary ends. Standard output closes when the server exits.
const serveScript = `
dir=$(mktemp -d "$TMPDIR/mbx-minio-XXXXXX") || exit
HOME=$dir "$@" "$dir/data" </dev/null 2>&1 &
exec >/dev/null
read -r _
{ kill -KILL $!; wait; } 2>/dev/null
rm -rf "$dir"`

func startMinIO(t testing.TB, program string) *minioProcess {
	t.Helper()
	port, err := testkit.NewPort()
	testkit.NoError(t, err)
	defer port.Release() // the server listens by then
	p := &minioProcess{address: port.Addr()}

	p.shell = exec.Command("sh", "-c", serveScript, "sh", program, "server", "--quiet", "--address", p.address)
	p.shell.Env = []string{"TMPDIR=" + os.TempDir(), "PATH=" + os.Getenv("PATH"), "MINIO_ROOT_USER=" + AccessKeyID, "MINIO_ROOT_PASSWORD=" + SecretAccessKey,
		"MINIO_SITE_REGION=" + Region, "MINIO_UPDATE=off", "MINIO_CALLHOME_ENABLE=off", "MINIO_BROWSER=off"}
	p.shell.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // Ctrl-C must reach only the test
	p.shell.Stderr = os.Stderr                                // go test waits for this to close, so it also waits for the cleanup
	p.input, err = p.shell.StdinPipe()
	testkit.NoError(t, err)
	stdout, err := p.shell.StdoutPipe()
	testkit.NoError(t, err)
	testkit.NoError(t, p.shell.Start())

	exited := make(chan error, 1)
	go func() {
		output, err := io.ReadAll(stdout)
		exited <- errors.Join(fmt.Errorf("MBX_TEST_MINIO: the server exited: %s", output), err)
	}()
	testkit.WaitUntil(t, "MinIO is ready", func() bool {
		select {
		case err := <-exited:
			p.stop(t)
			t.Fatal(err)
		default:
		}
		return p.isReady()
	})
	return p
}

func (p *minioProcess) isReady() bool {
	res, err := http.Get("http://" + p.address + "/minio/health/cluster")
	if err != nil {
		return false
	}
	defer res.Body.Close()
	return res.StatusCode == http.StatusOK
}

func (p *minioProcess) stop(t testing.TB) {
	if err := errors.Join(p.input.Close(), p.shell.Wait()); err != nil {
		t.Errorf("stop MinIO: %v", err)
	}
}
