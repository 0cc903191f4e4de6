package alert_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin/alert"
)

// Each service's own error responses are classified correctly.
func TestServiceErrorResponses(t *testing.T) {
	t.Parallel()
	telegram := func(code int, output, more string) string {
		return fmt.Sprintf(`{"ok":false,"error_code":%d,"description":%q%s}`, code, output, more)
	}
	discord := func(code int, output string) string { return fmt.Sprintf(`{"message":%q,"code":%d}`, output, code) }
	for _, c := range []struct {
		kind   string
		status int
		body   string
		want   string
		said   string
		wait   time.Duration
	}{
		{"webhook", 401, "", "fatal", "the server returned 401 Unauthorized", 0},
		{"webhook", 403, "", "fatal", "the server returned 403 Forbidden", 0},
		{"webhook", 404, "", "fatal", "the server returned 404 Not Found", 0},
		{"webhook", 410, "", "fatal", "the server returned 410 Gone", 0},
		{"webhook", 422, `{"error":"` + marker + `"}`, "not sent", "the server returned 422 Unprocessable Entity", 0},
		{"webhook", 299, "", "sent", "", 0},

		{"slack", 404, "no_service", "fatal", "the server returned 404 Not Found: no_service", 0},
		{"slack", 404, "no_active_hooks", "fatal", "no_active_hooks", 0},
		{"slack", 404, "channel_not_found", "fatal", "channel_not_found", 0},
		{"slack", 410, "channel_is_archived\n", "fatal", "channel_is_archived", 0},
		{"slack", 403, "invalid_token", "fatal", "invalid_token", 0},
		{"slack", 403, "action_prohibited", "fatal", "action_prohibited", 0},
		{"slack", 403, "missing_scope", "fatal", "missing_scope", 0},
		{"slack", 400, "user_not_found", "fatal", "user_not_found", 0},
		{"slack", 400, "invalid_payload", "not sent", "invalid_payload", 0},
		{"slack", 500, "rollup_error", "doubtful", "rollup_error", 0},
		{"slack", 200, "no_text", "doubtful", "no_text, but did not confirm the message", 0},
		{"slack", 200, `{"success":true}`, "sent", "", 0},
		{"slack", 200, ` { "ok": true, "warning": "missing_charset", "message": {"text": "x"} }` + "\n", "sent", "", 0},
		{"slack", 200, `{"success":true,"error":null,"errors":[]}`, "sent", "", 0},
		{"slack", 200, `{"result":"success","msg":""}`, "sent", "", 0},
		{"slack", 200, `{"id":"1","channel_id":"2","webhook_id":"3"}`, "sent", "", 0},
		{"slack", 200, `{"success":false,"error":"invalid-channel"}`, "doubtful", "invalid-channel, but did not confirm", 0},
		{"slack", 200, `{"ok":false,"error":"not_authed"}`, "doubtful", "not_authed", 0},
		{"slack", 200, `{"ok":true,"success":false}`, "doubtful", "did not confirm", 0},
		{"slack", 200, `{"success":true,"error":{"code":7}}`, "doubtful", "did not confirm", 0},
		{"slack", 200, `{"success":true,"errors":["no such room"]}`, "doubtful", "did not confirm", 0},
		{"slack", 200, `{"ok":true,"result":"error","msg":"Invalid API key"}`, "doubtful", "Invalid API key", 0},
		{"slack", 200, `{"success":false,"success":true}`, "doubtful", "did not confirm", 0},
		{"slack", 200, `{"success":"false"}`, "doubtful", "did not confirm", 0},
		{"slack", 200, `{"data":{"success":true}}`, "doubtful", "did not confirm", 0},
		{"slack", 200, `{"success":true}<html>`, "doubtful", "did not confirm", 0},
		{"slack", 200, `<html><script>x = {"success":true}</script>`, "doubtful", "did not confirm", 0},
		{"slack", 200, `{"id":"web.incoming_webhook.invalid.app_error","message":"Invalid webhook."}`, "doubtful", "Invalid webhook.", 0},
		{"slack", 500, `{"success":true}`, "doubtful", "500", 0},
		{"slack", 404, `{"ok":false,"error":"channel_not_found"}`, "fatal", "channel_not_found", 0},
		{"slack", 404, `{"success":false,"error":"Invalid integration id or token provided."}`, "not sent", "Invalid integration id", 0},

		{"discord", 404, discord(10015, "Unknown Webhook"), "fatal", "the server returned 404 Not Found: Unknown Webhook", 0},
		{"discord", 401, discord(50027, "Invalid Webhook Token"), "fatal", "Invalid Webhook Token", 0},
		{"discord", 403, discord(50013, "Missing Permissions"), "fatal", "Missing Permissions", 0},
		{"discord", 404, discord(0, "404: Not Found"), "fatal", "404: Not Found", 0},
		{"discord", 400, discord(50083, "Thread is archived"), "fatal", "Thread is archived", 0},
		{"discord", 400, discord(50035, "Invalid Form Body"), "not sent", "Invalid Form Body", 0},
		{"discord", 403, discord(40006, "This feature has been temporarily disabled server-side"), "not sent", "temporarily", 0},
		{"discord", 403, discord(40333, "internal network error"), "not sent", "Cloudflare blocked the request to Discord (40333)", 0},
		{"discord", 503, discord(40333, "internal network error"), "not sent", "40333", 0},
		{"discord", 403, `{"code":40333,"retry_after":30}`, "not sent", "40333", 30 * time.Second},
		{"discord", 403, "<html><title>Attention Required! | Cloudflare</title>", "not sent", "403 Forbidden", 0},
		{"discord", 403, "error code: 1010", "not sent", "403 Forbidden", 0},
		{"discord", 429, `{"message":"You are being rate limited.","retry_after":64.57,"global":false}`, "not sent", "rate limited", 64570 * time.Millisecond},
		{"discord", 429, `{"message":"x","retry_after":1e300,"global":true,"code":0}`, "not sent", "", time.Hour},
		{"discord", 429, `{"message":"x","retry_after":-1}`, "not sent", "", 0},

		{"telegram", 400, telegram(400, "Bad Request: chat not found", ""), "fatal", "the server returned 400 Bad Request: Bad Request: chat not found", 0},
		{"telegram", 400, telegram(400, "Bad Request: have no rights to send a message", ""), "fatal", "no rights", 0},
		{"telegram", 400, telegram(400, "Bad Request: not enough rights to send text messages to the chat", ""), "fatal", "not enough rights", 0},
		{"telegram", 400, telegram(400, "Bad Request: group chat was upgraded to a supergroup chat", `,"parameters":{"migrate_to_chat_id":-100123}`), "fatal", "set chat_id to -100123", 0},
		{"telegram", 401, telegram(401, "Unauthorized", ""), "fatal", "Unauthorized", 0},
		{"telegram", 403, telegram(403, "Forbidden: bot was blocked by the user", ""), "fatal", "blocked", 0},
		{"telegram", 403, telegram(403, "Forbidden: bot was kicked from the supergroup chat", ""), "fatal", "kicked", 0},
		{"telegram", 404, telegram(404, "Not Found", ""), "fatal", "Not Found", 0},
		{"telegram", 400, telegram(400, "Bad Request: message is too long", ""), "not sent", "too long", 0},
		{"telegram", 429, telegram(429, "Too Many Requests: retry after 35", `,"parameters":{"retry_after":35}`), "not sent", "Too Many", 35 * time.Second},
		{"telegram", 500, telegram(500, "Internal Server Error", ""), "doubtful", "Internal", 0},
		{"telegram", 200, telegram(400, "Bad Request: chat not found", ""), "doubtful", "chat not found", 0},

		{"ntfy", 401, `{"code":40101,"http":401,"error":"unauthorized"}`, "fatal", "the server returned 401 Unauthorized: unauthorized", 0},
		{"ntfy", 403, `{"code":40301,"http":403,"error":"forbidden"}`, "fatal", "forbidden", 0},
		{"ntfy", 404, `{"code":40401,"http":404,"error":"page not found"}`, "fatal", "page not found", 0},
		{"ntfy", 429, `{"code":42901,"http":429,"error":"limit reached: too many requests"}`, "not sent", "limit reached", 0},
		{"ntfy", 507, `{"code":50701,"http":507,"error":"no room"}`, "doubtful", "no room", 0},
	} {
		h := httpChannelOf(t, c.kind)
		p := newMockService(t, false, respondWith(c.status, c.body))
		ch := open(t, fmt.Sprintf(h.settings, p.URL), alert.ChannelOptions{})
		err := ch.Send(t.Context(), backupFailed, 0, "x")
		if got := resultOf(err); got != c.want || err != nil && !strings.Contains(err.Error(), c.said) {
			t.Errorf("%s %d %s: got %s (%v); want %s: %s", c.kind, c.status, c.body, got, err, c.want, c.said)
		}
		if e, ok := err.(*alert.SendError); ok && e.RetryAfter != c.wait {
			t.Errorf("%s %s: got a wait of %v; want %v", c.kind, c.body, e.RetryAfter, c.wait)
		}
		checkSafeError(t, ch, err)
	}
}

// A service's error message is hidden if it contains part of a secret.
func TestResponseWithSecretIsHidden(t *testing.T) {
	t.Parallel()
	for kind, body := range map[string]string{
		"slack":    `{"success":false,"error":"no webhook ` + marker + `"}`,
		"discord":  `{"message":"no webhook ` + marker + ` \u001b[2J","code":10015}`,
		"telegram": `{"ok":false,"error_code":404,"description":"no bot 123:` + marker[:8] + `"}`,
		"ntfy":     `{"code":40301,"error":"topic ` + marker + ` is reserved` + strings.Repeat("!", 500) + `"}`,
	} {
		h := httpChannelOf(t, kind)
		p := newMockService(t, false, respondWith(404, body))
		ch := open(t, fmt.Sprintf(h.settings, p.URL), alert.ChannelOptions{})
		err := ch.Send(t.Context(), backupFailed, 0, "x")
		if !strings.HasSuffix(fmt.Sprint(err), "(response hidden: it contains a secret)") {
			t.Errorf("%s: got %v; want its words withheld", kind, err)
		}
		checkSafeError(t, ch, err)
	}
}
