package api

import (
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"reflect"
	"regexp"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// exchange sends one request with the given Accept-Encoding lines, and does not decompress the response.
func exchange(t *testing.T, method, url, body string, acceptEncoding ...string) (http.Header, []byte) {
	t.Helper()
	req := testkit.Must(http.NewRequestWithContext(t.Context(), method, url, strings.NewReader(body)))
	req.Header = http.Header{"Authorization": {"Bearer " + fullToken}, "Accept-Encoding": acceptEncoding}
	client := http.Client{Transport: &http.Transport{DisableCompression: true, DisableKeepAlives: true}}
	resp := testkit.Must(client.Do(req))
	defer resp.Body.Close()
	testkit.Equal(t, "status", resp.StatusCode, http.StatusOK)
	return resp.Header, testkit.Must(io.ReadAll(resp.Body))
}

func TestCompressionIsNegotiated(t *testing.T) {
	t.Parallel()
	_, address := startListener(t, nil)
	url := "http://" + address + status.path
	_, plain := exchange(t, http.MethodGet, url, "")
	for accept, want := range map[string]string{
		"gzip": "gzip", "br, GZip ; Q=0.5": "gzip", "br\ngzip": "gzip", "*": "gzip", "*;q=0, gzip": "gzip",
		"zstd, br, gzip": "gzip",
		"":               "", "identity": "", "zstd": "", "br, notgzip": "", "gzip;q=0": "", "gzip; q=0.000": "", "*, gzip;q=0": "", "*;q=0": "", "gzip;q=x": "",
	} {
		header, body := exchange(t, http.MethodGet, url, "", strings.Split(accept, "\n")...)
		if got := header.Get("Content-Encoding"); got != want || header.Get("Vary") != "Accept-Encoding" {
			t.Fatalf("%q: got %v; want the encoding %q, and Vary", accept, header, want)
		}
		if want == "gzip" {
			body = testkit.Must(io.ReadAll(testkit.Must(gzip.NewReader(bytes.NewReader(body)))))
		}
		if !bytes.Equal(body, plain) {
			t.Errorf("%q: got %s; want %s", accept, body, plain)
		}
	}
}

func TestSecretsAreNotCompressed(t *testing.T) {
	t.Parallel()
	_, address := startListener(t, func(srv *TCPServer) { srv.Service = longSecrets{&fake{}} })
	for _, path := range []string{createToken.path, createInvite.path} {
		header, body := exchange(t, http.MethodPost, "http://"+address+path, `{"actor":"cli:test"}`, "gzip")
		if header.Get("Content-Encoding") != "" || !bytes.Contains(body, []byte(longSecret)) {
			t.Errorf("%s: got %v, %q; want plain JSON", path, header, body)
		}
	}
}

var longSecret = strings.Repeat("s", minCompressed)

type longSecrets struct{ admin.API }

func (longSecrets) CreateToken(context.Context, admin.CreateTokenAction) (admin.TokenResult, error) {
	return admin.TokenResult{Token: longSecret}, nil
}

func (longSecrets) CreateInvite(context.Context, admin.CreateInviteAction) (admin.InviteResult, error) {
	return admin.InviteResult{Token: longSecret}, nil
}

// secretName matches the name of a field or type that may hold a secret.
var secretName = regexp.MustCompile(`(?i)token|secret|link|code|pass(word|phrase)|identity|private|credential|bearer|settings`)

// notSecret lists the fields that secretName matches, but that hold no secret.
var notSecret = map[string]bool{
	"admin.RestoreState.Code":     true, // an error's kind
	"jobs.Run.Code":               true, // an error's kind
	"admin.Status.BackupSettings": true, // digests of public settings
}

// secretFields returns the texts and bytes within t whose names suggest a secret.
func secretFields(t reflect.Type, seen map[reflect.Type]bool) (names []string) {
	if t = elementOf(t); t.Kind() != reflect.Struct || seen[t] {
		return nil
	}
	seen[t] = true
	for f := range t.Fields() {
		name, element := t.String()+"."+f.Name, elementOf(f.Type)
		isText := element.Kind() == reflect.String || element.Kind() == reflect.Uint8
		isSent := f.IsExported() && f.Tag.Get("json") != "-"
		if isText && isSent && secretName.MatchString(f.Name+" "+element.Name()) && !notSecret[name] {
			names = append(names, name)
		}
		names = append(names, secretFields(f.Type, seen)...)
	}
	return names
}

func elementOf(t reflect.Type) reflect.Type {
	switch t.Kind() {
	case reflect.Pointer, reflect.Slice, reflect.Array, reflect.Map:
		return elementOf(t.Elem())
	}
	return t
}

func TestRoutesDeclareTheirSecrets(t *testing.T) {
	t.Parallel()
	for _, rt := range endpoints {
		method, _ := reflect.TypeFor[*Client]().MethodByName(rt.callName())
		fields := secretFields(method.Type.Out(0), map[reflect.Type]bool{})
		switch {
		case len(fields) > 0 && !rt.hasSecret():
			t.Errorf("%s returns %v: add withSecret to its route, or list the fields in notSecret", rt.callName(), fields)
		case len(fields) == 0 && rt.hasSecret():
			t.Errorf("%s has a secret that secretName does not match", rt.callName())
		}
	}
}

func compress(doc []byte) []byte {
	var out bytes.Buffer
	z := gzip.NewWriter(&out)
	_, _ = z.Write(doc) // a bytes.Buffer never fails
	_ = z.Close()
	return out.Bytes()
}

func TestResponseLimitAppliesAfterDecompression(t *testing.T) {
	t.Parallel()
	// A gzip stream may have several members. Without the limit, this one is valid JSON.
	body := append(bytes.Repeat(compress(bytes.Repeat([]byte(" "), 1<<20)), maxResponse>>20), compress([]byte("{}"))...)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Encoding", "gzip")
		_, _ = w.Write(body)
	}))
	defer server.Close()
	if _, err := remote(t, server.URL, fullToken).Status(t.Context()); err == nil || !strings.Contains(err.Error(), "too large") {
		t.Errorf("got %v for %d bytes; want the response refused", err, len(body))
	}
}

// This test is not parallel, because Traffic counts for the whole process.
func TestTrafficCountsBytesOnTheWire(t *testing.T) {
	body := compress([]byte("{" + strings.Repeat(" ", 100_000) + "}"))
	response := fmt.Sprintf("HTTP/1.1 200 OK\r\nContent-Encoding: gzip\r\nContent-Length: %d\r\n\r\n%s", len(body), body)
	requestSize := make(chan int, 1)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		requestSize <- len(testkit.Must(httputil.DumpRequest(r, false)))
		conn, _, err := http.NewResponseController(w).Hijack()
		if err == nil {
			_, err = io.WriteString(conn, response)
			err = errors.Join(err, conn.Close())
		}
		if err != nil {
			t.Error(err)
		}
	}))
	defer server.Close()
	before := Traffic()
	_, err := remote(t, server.URL, fullToken).Status(t.Context())
	testkit.NoError(t, err)
	want := int64(<-requestSize + len(response))
	testkit.WaitUntil(t, "both directions are counted", func() bool { return Traffic()-before == want })
}
