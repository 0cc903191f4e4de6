package delivery

import (
	"cmp"
	"errors"
	"mime"
	"net/http"
	"strconv"
	"strings"

	"github.com/agentmbx/agentmbx/relay/input"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// ntfySettings are those of a topic of ntfy.sh or of a server of one's own.
type ntfySettings struct {
	Type      string `json:"type"`
	URL       string `json:"url"` // with the topic
	URLFile   string `json:"url_file"`
	Token     string `json:"token"` // "" for a topic that is open
	TokenFile string `json:"token_file"`
	Priority  int    `json:"priority"` // 1 to 5; 0 leaves it to the server
	Insecure  bool   `json:"insecure"` // allows http:// to other machines
}

// ntfyText is the longest message in bytes: a longer one becomes a file.
const ntfyText = 4096

func (s *ntfySettings) channel(name string, o ChannelOptions) (Channel, error) {
	u, err := addressOf("url", s.URL, s.URLFile, s.Insecure)
	if err != nil {
		return nil, err
	}
	token, err := secretOf("token", s.Token, s.TokenFile)
	if err != nil {
		return nil, err
	}
	token = cmp.Or(input.Trim(token), token) // a blank token is an error
	switch {
	case strings.Trim(u.Path, "/") == "":
		return nil, errors.New("url requires the topic at its end, https://HOST/TOPIC")
	case strings.ContainsFunc(token, func(r rune) bool { return r <= ' ' || r > '~' }):
		return nil, errors.New("token requires an access token, tk_…")
	case s.Priority < 0 || s.Priority > 5:
		return nil, errors.New("priority requires 1 to 5")
	}
	size := func(s string) int { return len(s) }
	return &posting{
		place:   place{name: name, to: u.Host, mark: markOf(u.String()), room: ntfyText, size: size},
		web:     newWeb(o),
		url:     u.String(),
		secrets: secrets{u.RequestURI(), token},
		now:     o.Now,
		write: func(m Message, part int, text string) (http.Header, []byte) {
			h := http.Header{"Content-Type": {"text/plain; charset=utf-8"}}
			h.Set("Title", mime.QEncoding.Encode("utf-8", head(m, part, size)))
			if s.Priority > 0 {
				h.Set("Priority", strconv.Itoa(s.Priority))
			}
			if token != "" {
				h.Set("Authorization", "Bearer "+token)
			}
			return h, []byte(text)
		},
		read: readNtfy,
	}, nil
}

// readNtfy reads the message that was published, or an error with its number.
func readNtfy(status int, body []byte) reply {
	var a struct {
		ID    string `json:"id"`
		Event string `json:"event"`
		Code  int64  `json:"code"`
		Error string `json:"error"`
	}
	switch err := wire.Decode(body, &a); {
	case err != nil:
		return reply{}
	case a.Code != 0:
		return reply{never: gone(status), said: a.Error}
	}
	return reply{took: a.ID != "" && a.Event == "message"}
}
