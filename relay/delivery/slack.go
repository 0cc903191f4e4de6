package delivery

import (
	"net/http"
	"slices"
	"strings"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// slackSettings are those of an incoming webhook of Slack, or of a server that takes
// the same.
type slackSettings urlSettings

// slackMaxLength is what Slack shows as one message; a longer text it cuts up as it likes.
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

// slackEscape keeps a text from naming people, channels and links: these stand in
// angle brackets.
var slackEscape = strings.NewReplacer("&", "&amp;", "<", "&lt;", ">", "&gt;")

// slackPermanentErrors are Slack's words for a webhook that can't post again as it is.
var slackPermanentErrors = []string{
	"action_prohibited", "channel_is_archived", "channel_not_found", "invalid_token", "no_active_hooks", "no_service",
	"no_service_id", "no_team", "posting_to_general_channel_denied", "team_disabled", "user_not_found",
}

// parseSlackResponse reads ok, or one word in lower case.
func parseSlackResponse(status int, body []byte) serviceReply {
	word := strings.TrimSpace(string(body))
	switch {
	case word == "" || len(word) > 64 || strings.Trim(word, "_abcdefghijklmnopqrstuvwxyz") != "":
		return serviceReply{}
	case word == "ok":
		return serviceReply{accepted: true}
	}
	return serviceReply{permanent: isPermanentStatus(status) || slices.Contains(slackPermanentErrors, word), message: word}
}
