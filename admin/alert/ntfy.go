package alert

import (
	"cmp"
	"encoding/base64"
	"errors"
	"mime"
	"net/http"
	"strconv"
	"strings"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/input"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// ntfySettings configures a topic on ntfy.sh or a self-hosted server.
type ntfySettings struct {
	urlSettings         // the URL includes the topic
	Token        string `json:"token"` // a protected topic requires Token, or User and Password
	TokenFile    string `json:"token_file"`
	User         string `json:"user"`
	Password     string `json:"password"`
	PasswordFile string `json:"password_file"`
	Priority     int    `json:"priority"` // 1 to 5; 0 leaves it to the server
	Insecure     bool   `json:"insecure"` // allows http:// to other machines
}

// ntfyMaxLength is the largest message in bytes. ntfy treats a body of 4,096 bytes or more
// as an attachment, which a server without attachment storage rejects.
const ntfyMaxLength = 4095

func (s *ntfySettings) newChannel(name string, o ChannelOptions) (Channel, error) {
	u, err := resolveURL("url", s.URL, s.URLFile, s.Insecure)
	if err != nil {
		return nil, err
	}
	authorization, hidden, err := s.authorizationHeader()
	switch {
	case err != nil:
		return nil, err
	case strings.Trim(u.Path, "/") == "":
		return nil, badKey("url", "must end with the topic, as in https://HOST/TOPIC")
	case s.Priority < 0 || s.Priority > 5:
		return nil, badKey("priority", "must be 1 to 5")
	}
	p := newHTTPChannel(name, u, ntfyMaxLength, byteLen, o)
	p.secrets = append(p.secrets, hidden...)
	p.parseResponse = parseNtfyResponse
	p.encodeRequest = func(m Message, part int, text string) (http.Header, []byte) {
		h := http.Header{"Content-Type": {"text/plain; charset=utf-8"}}
		h.Set("Title", mime.QEncoding.Encode("utf-8", partHeading(m, part, byteLen)))
		if s.Priority > 0 {
			h.Set("Priority", strconv.Itoa(s.Priority))
		}
		if authorization != "" {
			h.Set("Authorization", authorization)
		}
		return h, []byte(text)
	}
	return ntfyChannel{p}, nil
}

// authorizationHeader returns the Authorization header, which is empty for a public topic,
// and the strings that errors must not contain.
func (s *ntfySettings) authorizationHeader() (header string, hidden secrets, err error) {
	token, err := resolveSecret("token", s.Token, s.TokenFile)
	if err != nil {
		return "", nil, err
	}
	password, err := resolveSecret("password", s.Password, s.PasswordFile)
	if err != nil {
		return "", nil, err
	}
	token = cmp.Or(input.Trim(token), token) // a blank token is an error
	user := input.Trim(s.User)
	switch {
	case strings.ContainsFunc(token, func(r rune) bool { return r <= ' ' || r > '~' }):
		return "", nil, badKey("token", "must be an ntfy access token, which starts with tk_")
	case token != "" && user+password != "":
		return "", nil, errors.New("set token, or user and password, not both")
	case (user == "") != (password == ""):
		return "", nil, errUserAndPassword
	case strings.Contains(user, ":"):
		return "", nil, badKey("user", "must not contain a colon")
	case token != "":
		return "Bearer " + token, secrets{token}, nil
	case user != "":
		basic := base64.StdEncoding.EncodeToString([]byte(user + ":" + password))
		return "Basic " + basic, secrets{password, basic}, nil
	}
	return "", nil, nil
}

// ntfyChannel publishes to a topic. It can finish deliveries that an earlier version
// split at 4,096 bytes.
type ntfyChannel struct{ *httpChannel }

// resumeParts returns the parts of a message, and updates d so that d.Confirmed refers to them.
//
// A delivery that is split at ntfyMaxLength has a suffix on its mark. One with confirmed parts
// and no suffix was split at 4,096 bytes. It keeps those boundaries, because moving them
// would lose or repeat text, and each part that is too long is cut in two.
func (c ntfyChannel) resumeParts(m Message, d *store.Delivery) (parts []string) {
	if d.Mark != c.mark || d.Confirmed == 0 {
		setMark(d, c.mark+"/4095")
		return c.Split(m)
	}
	old := splitText(m.Text, 4096, c.measure)
	var confirmed uint64
	for i, text := range old {
		pieces := []string{text}
		if len(text) > ntfyMaxLength {
			n := nextPartLength(text, len(text)/2, c.measure)
			pieces = []string{text[:n], text[n:]}
		}
		for _, piece := range pieces {
			confirmed |= (d.Confirmed >> i & 1) << len(parts)
			parts = append(parts, piece)
		}
	}
	if d.Parts == len(old) { // otherwise an earlier attempt has renumbered the parts
		d.Parts, d.Confirmed = len(parts), confirmed
	}
	return parts
}

// parseNtfyResponse parses the published message, or an error with its code.
func parseNtfyResponse(status int, body []byte) serviceReply {
	var a struct {
		ID    string `json:"id"`
		Event string `json:"event"`
		Code  int64  `json:"code"`
		Error string `json:"error"`
	}
	switch err := wire.Decode(body, &a); {
	case err != nil:
		return serviceReply{}
	case a.Code != 0:
		return serviceReply{permanent: isPermanentStatus(status), message: a.Error}
	}
	return serviceReply{accepted: a.ID != "" && a.Event == "message"}
}
