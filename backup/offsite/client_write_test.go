package offsite

import (
	"bytes"
	"io"
	"net/http"
	"runtime"
	"testing"

	"github.com/agentmbx/agentmbx/backup/offsite/s3test"
)

// It is not parallel, because it counts the allocations of the whole process.
func TestUploadDoesNotBufferParts(t *testing.T) {
	r := newRelay(t, s3test.Start(t))
	r.server.SetFault(func(w http.ResponseWriter, q *http.Request, _ http.Handler) {
		_, _ = io.Copy(io.Discard, q.Body)
		_, _ = io.WriteString(w, "<Result><Bucket>b</Bucket><UploadId>1</UploadId></Result>")
	})
	for _, size := range []int64{partSize, 4 * partSize} {
		file := bytes.NewReader(make([]byte, size))
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		err := r.client.putObject(t.Context(), r.at.join("large"), uploadReader{file: file, size: size})
		runtime.ReadMemStats(&after)
		allocated := after.TotalAlloc - before.TotalAlloc
		t.Logf("an upload of %d MiB allocated %d KiB", size>>20, allocated>>10)
		if err != nil || allocated > partSize/2 {
			t.Errorf("got %d bytes allocated, %v; want much less than a part", allocated, err)
		}
	}
}
