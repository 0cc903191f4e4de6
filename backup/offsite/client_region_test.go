package offsite

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"

	"github.com/agentmbx/agentmbx/backup/offsite/s3test"
)

// wantError checks that err contains want or, if want is "", that it is nil.
func wantError(t *testing.T, name string, err error, want string) {
	t.Helper()
	if (err == nil) != (want == "") || !strings.Contains(fmt.Sprint(err), want) {
		t.Errorf("%s: got %v; want %q", name, err, want)
	}
}

func TestRegionIsDiscovered(t *testing.T) {
	server := newRig(t).server
	const right, named = "eu-north-1", "set AWS_REGION=eu-north-1"
	for _, c := range []struct {
		name                   string
		status                 int // for another region
		body, header, location string
		ifWrong                string
	}{
		{"in the body", 400, "<Error><Code>AuthorizationHeaderMalformed</Code><Region>" + right + "</Region></Error>", "", "", named},
		{"in a redirect", 301, "<Error><Code>PermanentRedirect</Code></Error>", right, "", named},
		{"without a body", 400, "", right, "", named},
		{"only as the location", 403, "<Error><Code>SignatureDoesNotMatch</Code></Error>", "", right, "AWS_REGION"},
		{"any region", 200, "<ListBucketResult/>", "", "<not XML", ""},
	} {
		server.SetFault(func(w http.ResponseWriter, r *http.Request, _ http.Handler) {
			switch asks := r.URL.Query().Has("location"); {
			case asks && (c.location == "" || r.URL.Path != "/"+s3test.Bucket+"/"):
				s3test.Fail(w, http.StatusForbidden, "AccessDenied")
			case asks:
				fmt.Fprintf(w, "<LocationConstraint>%s</LocationConstraint>", c.location)
			case strings.Contains(r.Header.Get("Authorization"), right):
				fmt.Fprint(w, "<ListBucketResult/>")
			default:
				w.Header().Set("x-amz-bucket-region", c.header)
				w.WriteHeader(c.status)
				fmt.Fprint(w, c.body)
			}
		})
		for region, want := range map[string]string{"": "", right: "", "us-west-2": c.ifWrong} {
			config := configOf(server)
			config.Region = region
			_, err := NewClient(config).Folders(t.Context(), prefix)
			wantError(t, c.name+", with region "+region, err, want)
		}
	}
	server.SetFault(nil)
	config := configOf(server)
	config.Region = ""
	wantError(t, "the server itself", NewClient(config).Probe(t.Context(), prefix), "")
}

func TestSkewNamesTheClock(t *testing.T) {
	r := newRig(t)
	for _, c := range []struct {
		skew            time.Duration
		code, get, head string
	}{
		{time.Hour, codeSkew, "clock differs from the bucket's by 1h0m", "correct this machine's clock"},
		{-time.Hour, "AccessDenied", "clock differs", "correct this machine's clock"},
		{0, codeSkew, "correct this machine's clock", "the credentials"},
		{0, "AccessDenied", "the credentials", "the credentials"},
	} {
		r.server.SetFault(func(w http.ResponseWriter, _ *http.Request, _ http.Handler) {
			w.Header().Set("Date", time.Now().Add(c.skew).UTC().Format(http.TimeFormat))
			s3test.Fail(w, http.StatusForbidden, c.code)
		})
		_, err := r.List(t.Context())
		wantError(t, "GET", err, c.get)
		_, err = r.client.s3.StatObject(t.Context(), s3test.Bucket, "key", minio.StatObjectOptions{})
		wantError(t, "HEAD", translateError(t.Context(), "check", prefix, err), c.head)
	}
}
