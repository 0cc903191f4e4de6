package alert

import (
	"cmp"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json/v2"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/input"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// webhookSettings configures a channel that posts JSON to any URL.
type webhookSettings struct {
	urlSettings
	Secret     string `json:"secret"` // the signing secret; "" disables signatures
	SecretFile string `json:"secret_file"`
	Insecure   bool   `json:"insecure"` // allows http:// to other machines
}

// webhookMaxLength limits a part's text, in bytes of JSON. Many servers accept only 100 kB
// per request.
const webhookMaxLength = 60_000

func (s *webhookSettings) newChannel(name string, o ChannelOptions) (Channel, error) {
	u, err := resolveURL("url", s.URL, s.URLFile, s.Insecure)
	if err != nil {
		return nil, err
	}
	secret, err := resolveSecret("secret", s.Secret, s.SecretFile)
	if err != nil {
		return nil, err
	}
	secret = cmp.Or(input.Trim(secret), secret) // a blank secret must not turn signing off
	key, err := signingKey(secret)
	if err != nil {
		return nil, err
	}
	size := func(s string) int { return len(wire.AppendString(nil, s)) - len(`""`) }
	p := newHTTPChannel(name, u, webhookMaxLength, size, o)
	p.secrets = append(p.secrets, secret)
	p.parseResponse = parseWebhookResponse
	p.encodeRequest = func(m Message, part int, text string) (http.Header, []byte) {
		return webhookRequest(m, part, text, key, o.Now())
	}
	return p, nil
}

// signingKey decodes a secret in the Standard Webhooks format. An empty secret gives an empty key.
func signingKey(secret string) ([]byte, error) {
	encoded, ok := strings.CutPrefix(secret, "whsec_")
	key, err := base64.StdEncoding.DecodeString(encoded)
	wellFormed := ok && err == nil && 24 <= len(key) && len(key) <= 64
	if secret != "" && !wellFormed {
		return nil, badKey("secret", "must be whsec_ followed by 24 to 64 random bytes in base64 (openssl rand -base64 32)")
	}
	return key, nil
}

// webhookBody is the JSON body of a webhook request.
type webhookBody struct {
	ID      string `json:"id"` // the delivery's ID, the same for every part and attempt
	Kind    string `json:"kind"`
	Subject string `json:"subject"`
	Text    string `json:"text"`
	Relay   string `json:"relay"`
	Alerts  int64  `json:"alerts"`
	At      string `json:"at"`
	Part    int    `json:"part"` // counted from 1
	Parts   int    `json:"parts"`
}

// webhookRequest returns the headers and the body for a part. As Standard Webhooks
// specifies, the signature covers the ID, the time and the body, so that receivers can
// reject replays.
func webhookRequest(m Message, part int, text string, key []byte, now time.Time) (http.Header, []byte) {
	parts := max(m.Parts, 1)
	body, err := json.Marshal(webhookBody{m.ID, m.Kind, m.Subject, text, m.Relay, m.Alerts, wire.FormatTime(m.At), part + 1, parts})
	if err != nil {
		body = nil // unreachable, because all fields are valid UTF-8
	}
	id, at := m.ID, strconv.FormatInt(now.Unix(), 10)
	if parts > 1 {
		id += fmt.Sprintf("-%d", part+1)
	}
	h := http.Header{"Content-Type": {"application/json"}}
	h.Set("Webhook-Id", id)
	h.Set("Webhook-Timestamp", at)
	if len(key) > 0 {
		h.Set("Webhook-Signature", signWebhook(key, id, at, body))
	}
	return h, body
}

func signWebhook(key []byte, id, at string, body []byte) string {
	mac := hmac.New(sha256.New, key)
	mac.Write([]byte(id + "." + at + "."))
	mac.Write(body)
	return "v1," + base64.StdEncoding.EncodeToString(mac.Sum(nil))
}

// parseWebhookResponse accepts any body except an HTML page, which a proxy, a sign-in page
// or a parked domain returns for every request. It ignores Content-Type, because many
// servers label a plain "ok" as text/html.
func parseWebhookResponse(status int, body []byte) serviceReply {
	page := strings.HasPrefix(http.DetectContentType(body), "text/html")
	return serviceReply{accepted: !page, permanent: isPermanentStatus(status)}
}
