package alert

import (
	"cmp"
	"net/http"
	"slices"
	"strings"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// slackSettings configures an incoming webhook of Slack or a compatible server.
type slackSettings urlSettings

// slackMaxLength is the longest text that Slack shows as one message. It splits longer
// texts unpredictably.
const slackMaxLength = 4000

func (s *slackSettings) newChannel(name string, o ChannelOptions) (Channel, error) {
	u, err := resolveURL("url", s.URL, s.URLFile, false)
	if err != nil {
		return nil, err
	}
	size := func(s string) int { return wire.UTF16Len(slackEscape.Replace(s)) }
	p := newHTTPChannel(name, u, slackMaxLength-headingReserve-1, size, o)
	p.parseResponse = parseSlackResponse
	p.encodeRequest = func(m Message, part int, text string) (http.Header, []byte) {
		b := wire.AppendString([]byte(`{"text":`), slackEscape.Replace(partHeading(m, part, size)+"\n"+text))
		return http.Header{"Content-Type": {"application/json"}}, append(b, `,"mrkdwn":false,"unfurl_links":false,"unfurl_media":false}`...)
	}
	return p, nil
}

// slackEscape prevents mentions and links, which Slack writes in angle brackets.
var slackEscape = strings.NewReplacer("&", "&amp;", "<", "&lt;", ">", "&gt;")

// slackPermanentErrors lists Slack's error codes for a webhook that no longer works.
var slackPermanentErrors = []string{
	"action_prohibited", "channel_is_archived", "channel_not_found", "invalid_token", "no_active_hooks", "no_service",
	"no_service_id", "no_team", "posting_to_general_channel_denied", "team_disabled", "user_not_found",
}

// parseSlackResponse parses "ok", an error code, which is one lower-case word, or a JSON object.
func parseSlackResponse(status int, body []byte) serviceReply {
	word := strings.TrimSpace(string(body))
	switch {
	case strings.HasPrefix(word, "{"):
		return parseSlackJSON(body)
	case word == "" || len(word) > 64 || strings.Trim(word, "_abcdefghijklmnopqrstuvwxyz") != "":
		return serviceReply{}
	case word == "ok":
		return serviceReply{accepted: true}
	}
	return serviceReply{permanent: isPermanentStatus(status) || slices.Contains(slackPermanentErrors, word), message: word}
}

// parseSlackJSON parses the response of a server that uses JSON. It confirms the message only if
// one member reports success and none reports a failure.
func parseSlackJSON(body []byte) serviceReply {
	var a struct {
		OK        *bool  `json:"ok"`         // Slack's workflows, Zulip
		Success   *bool  `json:"success"`    // Rocket.Chat
		Result    any    `json:"result"`     // Zulip
		WebhookID string `json:"webhook_id"` // Discord returns the created message
		Error     any    `json:"error"`
		Errors    []any  `json:"errors"`
		Message   any    `json:"message"` // explains an error of Mattermost or Discord
		Msg       string `json:"msg"`     // explains an error of Zulip
	}
	if wire.Decode(body, &a) != nil {
		return serviceReply{}
	}
	confirmed := a.Result == "success" || a.WebhookID != ""
	failed := a.Result == "error" || len(a.Errors) > 0 || !slices.Contains([]any{nil, false, ""}, a.Error)
	for _, flag := range []*bool{a.OK, a.Success} {
		if flag != nil {
			confirmed, failed = confirmed || *flag, failed || !*flag
		}
	}
	if confirmed && !failed {
		return serviceReply{accepted: true}
	}
	// A gateway may use these members too, so the status does not make an error permanent.
	code, _ := a.Error.(string)
	message, _ := a.Message.(string)
	return serviceReply{permanent: slices.Contains(slackPermanentErrors, code), message: cmp.Or(code, message, a.Msg)}
}
