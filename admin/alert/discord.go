package alert

import (
	"cmp"
	"net/http"
	"strings"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// discordSettings configures a Discord webhook.
type discordSettings urlSettings

// discordMaxLength is Discord's limit on a message's content.
const discordMaxLength = 2000

func (s *discordSettings) newChannel(name string, o ChannelOptions) (Channel, error) {
	u, err := resolveURL("url", s.URL, s.URLFile, false)
	if err != nil {
		return nil, err
	}
	q := u.Query()
	q.Set("wait", "true") // otherwise Discord responds before it has stored the message
	u.RawQuery = q.Encode()
	// Whether a colon is escaped depends on what follows it, so count each as escaped.
	size := func(s string) int { return wire.UTF16Len(discordEscape.Replace(s)) + strings.Count(s, ":") }
	// Discord may block a request whose User-Agent is not "DiscordBot (URL, VERSION)". The project
	// has no URL, so it gives its name.
	agent := "DiscordBot (agentmbx, " + cmp.Or(o.Version, "0.0.0") + ")"
	p := newHTTPChannel(name, u, discordMaxLength-headingReserve-1, size, o)
	p.parseResponse = parseDiscordResponse
	p.encodeRequest = func(m Message, part int, text string) (http.Header, []byte) {
		b := wire.AppendString([]byte(`{"content":`), discordEscape.Replace(partHeading(m, part, size)+"\n"+text))
		return http.Header{"Content-Type": {"application/json"}, "User-Agent": {agent}}, append(b, `,"allowed_mentions":{"parse":[]}}`...)
	}
	return p, nil
}

// discordEscape stops Discord from interpreting text as markup, a mention or a link.
var discordEscape = strings.NewReplacer(
	`\`, `\\`, "*", `\*`, "_", `\_`, "~", `\~`, "`", "\\`", "|", `\|`, "#", `\#`, ">", `\>`, "<", `\<`, "[", `\[`, "]", `\]`, "@", `\@`, "://", `\://`,
)

// parseDiscordResponse parses the created message, or an error with its code.
func parseDiscordResponse(status int, body []byte) serviceReply {
	var a struct {
		ID         string  `json:"id"`
		Code       *int64  `json:"code"`
		Message    string  `json:"message"`
		RetryAfter float64 `json:"retry_after"`
	}
	switch err := wire.Decode(body, &a); {
	case err != nil:
		return serviceReply{}
	case a.Code != nil && *a.Code == 40333: // its message, "internal network error", is misleading
		return serviceReply{blocked: true, message: "Cloudflare blocked the request to Discord (40333)", retryAfter: retryAfterSeconds(a.RetryAfter)}
	case a.RetryAfter != 0:
		return serviceReply{message: a.Message, retryAfter: retryAfterSeconds(a.RetryAfter)}
	case a.Code == nil:
		return serviceReply{accepted: a.ID != "", message: a.Message}
	}
	r := serviceReply{permanent: isPermanentStatus(status), message: a.Message}
	switch *a.Code {
	case 40004, 40006: // sending, or a feature, is temporarily disabled
		r.permanent = false
	case 10003, 10015, 50027, 50083, 160005, 220001: // unknown channel or webhook, wrong token, closed thread, or forum without a thread
		r.permanent = true
	}
	return r
}
