package alert

import (
	"bytes"
	"net/http"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// These fuzz targets parse arbitrary responses. A parser must not panic, must return a
// bounded wait, and may report success only for the service's own confirmation.

func fuzzReply(f *testing.F, read func(int, []byte) serviceReply, yes func([]byte) bool, seeds ...string) {
	for _, s := range append(seeds, "", "ok", "null", "[]", "{}", "<!doctype html>", `{"id":"1","id":"2"}`, `{"ok":true}`) {
		f.Add(200, []byte(s))
		f.Add(404, []byte(s))
	}
	f.Fuzz(func(t *testing.T, status int, body []byte) {
		r := read(status, body)
		if r.accepted && !yes(body) {
			t.Errorf("took %q for a yes", body)
		}
		if r.retryAfter < 0 || r.retryAfter > maxRetryAfter {
			t.Errorf("got a wait of %v; want 0 to %v", r.retryAfter, maxRetryAfter)
		}
	})
}

func jsonWith(member string) func([]byte) bool {
	return func(b []byte) bool {
		return wire.CheckJSON(b) == nil && bytes.Contains(b, []byte{'{'}) && (bytes.Contains(b, []byte(member)) || bytes.Contains(b, []byte{'\\'}))
	}
}

func FuzzReadSlack(f *testing.F) {
	confirms := func(b []byte) bool {
		return string(bytes.TrimSpace(b)) == "ok" || jsonWith("true")(b) || jsonWith(`"success"`)(b) || jsonWith(`"webhook_id"`)(b)
	}
	fuzzReply(f, parseSlackResponse, confirms, "no_service", " ok\n", "OK", `{"success":true}`, `{"ok":false,"error":{"code":1},"result":[]}`)
}

func FuzzReadDiscord(f *testing.F) {
	fuzzReply(f, parseDiscordResponse, jsonWith(`"id"`), `{"id":"1"}`, `{"code":10015,"message":"Unknown Webhook"}`, `{"retry_after":1e309}`, `{"retry_after":-1.5,"message":"x"}`)
}

func FuzzReadTelegram(f *testing.F) {
	fuzzReply(f, parseTelegramResponse, jsonWith(`"message_id"`), `{"ok":true,"result":{"message_id":1}}`, `{"ok":false,"description":"Bad Request: chat not found"}`,
		`{"ok":false,"parameters":{"retry_after":9e9,"migrate_to_chat_id":-1}}`)
}

func FuzzReadNtfy(f *testing.F) {
	fuzzReply(f, parseNtfyResponse, jsonWith(`"event"`), `{"id":"x","event":"message"}`, `{"id":"x","event":"open"}`, `{"code":40301,"error":"forbidden"}`)
}

func FuzzReadWebhook(f *testing.F) {
	fuzzReply(f, parseWebhookResponse, func([]byte) bool { return true })
}

func FuzzRetryAfter(f *testing.F) {
	for _, s := range []string{"", "7", "-7", "1e9", "99999999999999999999", "Fri, 02 Oct 2026 12:00:00 GMT", "soon", "\x00"} {
		f.Add(s, "Fri, 02 Oct 2026 11:59:00 GMT")
		f.Add(s, "")
	}
	f.Fuzz(func(t *testing.T, after, date string) {
		got := parseRetryAfter(http.Header{"Retry-After": {after}, "Date": {date}}, time.Now)
		if got < 0 || got > maxRetryAfter {
			t.Errorf("%q at %q: got %v; want 0 to %v", after, date, got, maxRetryAfter)
		}
	})
}

// The signature matches the test vector of the Standard Webhooks libraries.
func TestSignature(t *testing.T) {
	t.Parallel()
	key, err := signingKey("whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw")
	if err != nil {
		t.Fatal(err)
	}
	got := signWebhook(key, "msg_p5jXN8AQM9LWM0D4loKWxJek", "1614265330", []byte(`{"test": 2432232314}`))
	if want := "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE="; got != want {
		t.Errorf("got %s; want %s", got, want)
	}
}
