package delivery

import (
	"cmp"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/go-json-experiment/json"

	"github.com/agentmbx/agentmbx/relay/input"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// webhookSettings are those of a channel that posts JSON to a program.
type webhookSettings struct {
	urlSettings
	Secret     string `json:"secret"` // signs what is sent; "" for no signature
	SecretFile string `json:"secret_file"`
	Insecure   bool   `json:"insecure"` // allows http:// to other machines
}

// webhookMaxLength is how many bytes a part's text takes in JSON: many programs read 100 kB
// of a request and no more.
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

// signingKey reads a secret as the Standard Webhooks have it. "" is none.
func signingKey(secret string) ([]byte, error) {
	encoded, ok := strings.CutPrefix(secret, "whsec_")
	key, err := base64.StdEncoding.DecodeString(encoded)
	if secret != "" && (!ok || err != nil || len(key) < 24 || len(key) > 64) {
		return nil, errors.New("secret must be whsec_ followed by 24 to 64 random bytes in base64 (openssl rand -base64 32)")
	}
	return key, nil
}

// webhookBody is what a program is told.
type webhookBody struct {
	ID      string `json:"id"` // of the delivery: the same for all parts and each attempt
	Kind    string `json:"kind"`
	Subject string `json:"subject"`
	Text    string `json:"text"`
	Relay   string `json:"relay"`
	Alerts  int64  `json:"alerts"`
	At      string `json:"at"`
	Part    int    `json:"part"` // from 1
	Parts   int    `json:"parts"`
}

// webhookRequest is signed as the Standard Webhooks say: over the id of the message,
// the time and the body, so that nobody can play it back later.
func webhookRequest(m Message, part int, text string, key []byte, now time.Time) (http.Header, []byte) {
	parts := max(m.Parts, 1)
	body, err := json.Marshal(webhookBody{m.ID, m.Kind, m.Subject, text, m.Relay, m.Alerts, wire.FormatTime(m.At), part + 1, parts})
	if err != nil {
		body = nil // not reached: ids and kinds are ours, and a text is valid UTF-8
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

// parseWebhookResponse takes any success for a yes, but for a page: that is what a proxy, a
// sign-in or a parked name answers to everything. Its type is not asked, since many
// a program says text/html of a plain ok.
func parseWebhookResponse(status int, body []byte) serviceReply {
	page := strings.HasPrefix(http.DetectContentType(body), "text/html")
	return serviceReply{accepted: !page, permanent: isPermanentStatus(status)}
}
