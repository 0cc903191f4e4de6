package alert

import (
	"cmp"
	"encoding/json/jsontext"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/agentmbx/agentmbx/relay/util/input"
	"github.com/agentmbx/agentmbx/relay/util/lazyregexp"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// telegramSettings configures a Telegram bot and the chat that it posts to.
type telegramSettings struct {
	Type      string         `json:"type"`
	Token     string         `json:"token"`
	TokenFile string         `json:"token_file"`
	ChatID    jsontext.Value `json:"chat_id"` // a number, or the @name of a channel
	URL       string         `json:"url"`     // a self-hosted Bot API server, if any
}

// telegramMaxLength is Telegram's limit on a message, in UTF-16 code units.
const telegramMaxLength = 4096

var (
	telegramToken = lazyregexp.New(`^[0-9]+:[A-Za-z0-9_-]+$`)
	telegramChat  = lazyregexp.New(`^(-?[1-9][0-9]{0,18}|@[A-Za-z0-9_]+)$`)
)

func (s *telegramSettings) newChannel(name string, o ChannelOptions) (Channel, error) {
	u, err := resolveURL("url", cmp.Or(s.URL, "https://api.telegram.org"), "", false)
	if err != nil {
		return nil, err
	}
	token, err := resolveSecret("token", s.Token, s.TokenFile)
	if err != nil {
		return nil, err
	}
	token = input.Trim(token)
	chat := input.Trim(string(s.ChatID))
	switch {
	case !telegramToken().MatchString(token):
		return nil, badKey("token", "must be a bot token from @BotFather")
	case !telegramChat().MatchString(chat):
		return nil, badKey("chat_id", "must be a numeric chat ID or a channel's @name")
	}
	p := newHTTPChannel(name, u.JoinPath("bot"+token, "sendMessage"), telegramMaxLength-headingReserve-1, wire.UTF16Len[string], o)
	p.to, p.mark, p.secrets = "chat "+chat, destinationMark(chat), secrets{token}
	p.parseResponse = parseTelegramResponse
	// Without parse_mode, the text needs no escaping. Telegram still turns @names into links.
	p.encodeRequest = func(m Message, part int, text string) (http.Header, []byte) {
		b := wire.AppendString([]byte(`{"chat_id":`), chat)
		b = wire.AppendString(append(b, `,"text":`...), partHeading(m, part, wire.UTF16Len[string])+"\n"+text)
		return http.Header{"Content-Type": {"application/json"}}, append(b, `,"link_preview_options":{"is_disabled":true}}`...)
	}
	return p, nil
}

// telegramPermanentErrors lists parts of the descriptions that Telegram sends with status
// 400 when a chat cannot be written to. The API has no codes for these errors.
var telegramPermanentErrors = []string{
	"chat not found", "chat_id is empty", "upgraded to a supergroup", "no rights to send", "not enough rights to send", "chat_write_forbidden",
}

func parseTelegramResponse(status int, body []byte) serviceReply {
	var a struct {
		OK          *bool  `json:"ok"`
		Description string `json:"description"`
		Result      struct {
			ID int64 `json:"message_id"`
		} `json:"result"`
		Parameters struct {
			RetryAfter float64 `json:"retry_after"`
			MovedTo    int64   `json:"migrate_to_chat_id"`
		} `json:"parameters"`
	}
	if wire.Decode(body, &a) != nil || a.OK == nil {
		return serviceReply{}
	}
	if *a.OK {
		return serviceReply{accepted: a.Result.ID != 0}
	}
	r := serviceReply{message: a.Description, retryAfter: retryAfterSeconds(a.Parameters.RetryAfter)}
	text := strings.ToLower(a.Description)
	r.permanent = isPermanentStatus(status) || slices.ContainsFunc(telegramPermanentErrors, func(s string) bool { return strings.Contains(text, s) })
	if a.Parameters.MovedTo != 0 {
		r.message = fmt.Sprintf("the group has a new ID: set chat_id to %d", a.Parameters.MovedTo)
	}
	return r
}
