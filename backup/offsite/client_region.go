package offsite

import (
	"bytes"
	"cmp"
	"encoding/xml"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"

	"github.com/agentmbx/agentmbx/relay/util/lazyregexp"
)

const (
	maxSkew   = 15 * time.Minute // that Amazon S3 accepts
	codeSkew  = "RequestTimeTooSkewed"
	maxBundle = 4 << 20

	// The S3 library prefers these headers to the code and message in a response's body.
	codeHeader, messageHeader = "X-Minio-Error-Code", "X-Minio-Error-Desc"
	regionHeader              = "X-Amz-Bucket-Region"
)

var regionName = lazyregexp.New(`^[\w.-]{1,63}$`)

// diagnosingTransport gives one error code to all the ways in which servers report a wrong region,
// and one to a wrong clock. Unless a region is set, the library then retries in the right one.
type diagnosingTransport struct {
	next http.RoundTripper
	// locator, if set, calls GetBucketLocation once a server has refused the default region without
	// naming another. Many servers accept any region, but lack that call or return another kind of name.
	locator *minio.Client
}

func (t diagnosingTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	if t.locator != nil && r.URL.Query().Has("location") {
		return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(strings.NewReader("<LocationConstraint/>"))}, nil
	}
	res, err := t.next.RoundTrip(r)
	if err != nil || res.StatusCode < 300 || res.StatusCode > http.StatusForbidden {
		return res, err
	}
	defer res.Body.Close()
	body, err := io.ReadAll(res.Body) // see limitedTransport
	if err != nil {
		return nil, err
	}
	res.Body = io.NopCloser(bytes.NewReader(body))
	var e minio.ErrorResponse
	_ = xml.Unmarshal(body, &e) // the response to a HEAD has no body
	if region := t.findRegion(r, res, e); regionName().MatchString(region) && !isSignedFor(r, region) {
		res.Header.Set(codeHeader, minio.InvalidRegion)
		res.Header.Set(regionHeader, region)
	} else if date, err := http.ParseTime(res.Header.Get("Date")); err == nil && time.Since(date).Abs() > maxSkew {
		res.Header.Set(codeHeader, cmp.Or(e.Code, codeSkew))
		res.Header.Set(messageHeader, strings.TrimSpace(fmt.Sprintf("This machine's clock differs from the bucket's by %s. %s", time.Since(date).Abs().Round(time.Minute), e.Message)))
	}
	return res, nil
}

func isSignedFor(r *http.Request, region string) bool {
	return strings.Contains(r.Header.Get("Authorization"), "/"+region+"/s3")
}

// findRegion returns the bucket's region, if a wrong one could have caused the error e.
func (t diagnosingTransport) findRegion(r *http.Request, res *http.Response, e minio.ErrorResponse) string {
	region := cmp.Or(e.Region, res.Header.Get(regionHeader))
	switch e.Code {
	case minio.AuthorizationHeaderMalformed, minio.InvalidRegion, "SignatureDoesNotMatch":
		if region == "" && t.locator != nil && isSignedFor(r, "us-east-1") {
			region, _ = t.locator.GetBucketLocation(r.Context(), t.bucketOf(r)) // the caller gets e instead
		}
		return region
	case "", "PermanentRedirect", "TemporaryRedirect", "IllegalLocationConstraintException":
		return region
	}
	return ""
}

func (t diagnosingTransport) bucketOf(r *http.Request) string {
	bucket, inHost := strings.CutSuffix(r.URL.Hostname(), "."+t.locator.EndpointURL().Hostname())
	if !inHost {
		bucket, _, _ = strings.Cut(strings.TrimPrefix(r.URL.Path, "/"), "/")
	}
	return bucket
}
