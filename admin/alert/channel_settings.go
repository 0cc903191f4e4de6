package alert

import (
	"cmp"
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/input"
	"github.com/agentmbx/agentmbx/relay/util/netutil"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// ChannelOptions configures channels. The zero value is usable.
type ChannelOptions struct {
	Now     func() time.Time                      // nil means time.Now
	Timeout time.Duration                         // the limit for one Send; 0 means 15 s
	Roots   *x509.CertPool                        // trusted certificate authorities; nil means the system's
	Proxy   func(*http.Request) (*url.URL, error) // for HTTP channels; nil means the proxy variables. SMTP uses ALL_PROXY.
	Version string                                // the program's version, which Discord requires in User-Agent; "" means 0.0.0
}

// channelSettings is implemented by the settings struct of each channel type.
type channelSettings interface {
	// newChannel validates the settings and creates the channel. Its errors name the invalid
	// key and what it requires.
	newChannel(name string, o ChannelOptions) (Channel, error)
}

func newChannelSettings(kind string) channelSettings {
	switch kind {
	case "webhook":
		return new(webhookSettings)
	case "slack":
		return new(slackSettings)
	case "discord":
		return new(discordSettings)
	case "telegram":
		return new(telegramSettings)
	case "ntfy":
		return new(ntfySettings)
	case "smtp":
		return new(smtpSettings)
	}
	return nil
}

// parseChannels returns the valid channels, the names of all channels, and an error
// for each invalid one.
func parseChannels(settings []byte, o ChannelOptions) (all []Channel, names []string, errs []error) {
	if o.Now == nil {
		o.Now = time.Now
	}
	o.Timeout = cmp.Or(o.Timeout, 15*time.Second)
	var named map[string]jsontext.Value
	if err := json.Unmarshal(settings, &named); err != nil && !isEmptySection(settings) {
		return nil, nil, []error{badKey("channels", "must map unique names to their settings")}
	}
	names = slices.Sorted(maps.Keys(named))
	for _, name := range names {
		if !wire.ValidHostName(name) {
			errs = append(errs, &EntryError{Channel: name, Err: errors.New("a name must be at most 63 letters, digits, dots, dashes and underscores")})
		} else if c, err := newChannel(name, named[name], o); err != nil {
			errs = append(errs, &EntryError{Channel: name, Err: err})
		} else {
			all = append(all, c)
		}
	}
	return all, names, errs
}

func newChannel(name string, settings jsontext.Value, o ChannelOptions) (Channel, error) {
	var typed struct {
		Type string `json:"type"`
	}
	if err := decodeSettings(settings, &typed); err != nil {
		return nil, err
	}
	s := newChannelSettings(strings.ToLower(input.Trim(typed.Type)))
	if s == nil {
		return nil, badKey("type", "must be webhook, slack, discord, telegram, ntfy or smtp")
	}
	if err := decodeSettings(settings, s, knownKeysOnly); err != nil {
		return nil, err
	}
	return s.newChannel(name, o)
}

// destination holds what every channel has: its name, its recipients and the size limit of a part.
type destination struct {
	name, to, mark string
	maxLength      int
	measure        func(string) int
}

func (d destination) Name() string             { return d.name }
func (d destination) String() string           { return d.name } // keeps secrets out of log lines
func (d destination) To() string               { return d.to }
func (d destination) Mark() string             { return d.mark }
func (d destination) Split(m Message) []string { return splitText(m.Text, d.maxLength, d.measure) }

// destinationMark returns a short hash of an address. It has only 16 bits, so that it
// cannot be used to find a secret address.
func destinationMark(address ...string) string {
	sum := sha256.Sum256([]byte(strings.Join(address, "\n")))
	return hex.EncodeToString(sum[:2])
}

var errUserAndPassword = errors.New("set both user and password, or neither")

// maxSecretFile is the largest file that is read as a secret.
const maxSecretFile = 4 << 10

// resolveSecret returns value, or the content of file, or "" if neither is set. Errors omit
// the file name, which may be a misplaced secret.
func resolveSecret(key, value, file string) (string, error) {
	switch {
	case file == "":
		return value, nil
	case value != "":
		return "", fmt.Errorf("set %s or %s_file, not both", key, key)
	}
	b, err := readSecret(file)
	if err != nil {
		return "", fmt.Errorf("%w: %w", badKey(key+"_file", "requires a readable one-line file"), err)
	}
	return b, nil
}

// readSecret reads a file of one line. Its errors omit the path, which may be a misplaced secret.
func readSecret(file string) (string, error) {
	file, err := input.Path(file)
	if err != nil {
		return "", err
	}
	b, err := safefile.Read(file, maxSecretFile)
	s := strings.TrimSpace(string(input.Text(b)))
	var path *fs.PathError
	switch {
	case errors.As(err, &path):
		return "", path.Err
	case errors.Is(err, safefile.ErrNotRegular):
		return "", errors.New("not a regular file")
	case err != nil || strings.ContainsAny(s, "\r\n"):
		return "", errors.New("the file has several lines or exceeds 4 KiB")
	case s == "":
		return "", errors.New("the file is empty")
	}
	return s, nil
}

// resolveURL returns the URL in value or in file. It requires HTTPS, except on loopback or
// if insecure is set.
func resolveURL(key, value, file string, insecure bool) (*url.URL, error) {
	s, err := resolveSecret(key, value, file)
	if err != nil {
		return nil, err
	}
	u, err := url.Parse(input.Trim(s))
	if err != nil || !isWebScheme(u.Scheme) || u.Hostname() == "" || u.User != nil || u.Fragment != "" {
		return nil, badKey(key, "must be a URL such as https://HOST/PATH, without a user name or fragment")
	}
	if u.Scheme == "http" && !insecure && !netutil.IsLoopback(u.Hostname()) {
		return nil, badKey(key, "requires https:// (http:// on loopback only)")
	}
	return u, nil
}

func isWebScheme(scheme string) bool { return scheme == "https" || scheme == "http" }
