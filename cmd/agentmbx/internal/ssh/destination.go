package ssh

import (
	"errors"
	"net"
	"net/netip"
	"path"
	"strconv"
	"strings"

	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/input"
	"github.com/agentmbx/agentmbx/relay/util/lazyregexp"
)

// Scheme starts a destination that is a URL, and every [Server.Location].
const Scheme = "ssh://"

// Server says how to reach the relay on another machine.
type Server struct {
	Destination string // [USER@]HOST or ssh://[USER@]HOST[:PORT]
	Sudo        bool   // run the program there with sudo -n
	StoreDir    string // an absolute path there, or "" for the store that commands there select
}

// The names have no character that a shell or ssh treats specially, because a ProxyCommand puts
// them into a shell's command line. A user may have a domain.
var (
	userName = lazyregexp.New(`^\w[\w.@-]{0,127}$`)
	hostName = lazyregexp.New(`^\w[\w.-]{0,252}$`)
)

// The errors quote nothing, because a mistaken destination may contain a password.
var (
	errDestination = errors.New("invalid SSH destination: use USER@HOST, ssh://USER@HOST:PORT or a Host in ~/.ssh/config")
	errStoreDir    = errors.New(`the store's folder on the server must start with /, and have no \, ! or control character`)
)

// address is a parsed destination. user and port may be empty.
type address struct{ user, host, port string }

func parseDestination(text string) (a address, err error) {
	rest, isURL := strings.CutPrefix(text, Scheme)
	if isURL {
		rest = strings.TrimSuffix(rest, "/")
	}
	a.host = rest
	if user, host, hasUser := strings.CutLast(rest, "@"); hasUser {
		if !userName().MatchString(user) {
			return a, errDestination
		}
		a.user, a.host = user, host
	}
	if host, port, err := net.SplitHostPort(a.host); isURL && err == nil {
		if n, err := strconv.ParseUint(port, 10, 16); err != nil || n == 0 {
			return a, errDestination
		}
		a.host, a.port = host, port
	} else if strings.HasPrefix(a.host, "[") && strings.HasSuffix(a.host, "]") {
		a.host = a.host[1 : len(a.host)-1]
	}
	ip, err := netip.ParseAddr(a.host)
	isIP := err == nil && ip.Zone() == ""
	if !isIP && !hostName().MatchString(a.host) {
		return a, errDestination
	}
	return a, nil
}

// login puts any user before host.
func (a address) login(host string) string {
	if a.user == "" {
		return host
	}
	return a.user + "@" + host
}

// Check validates s. Its errors quote no value.
func (s Server) Check() error {
	if _, err := parseDestination(s.Destination); err != nil {
		return err
	}
	// fish and csh interpret these characters even in single quotes.
	isQuotable := display.Printable(s.StoreDir) && !strings.ContainsAny(s.StoreDir, `\!`)
	if s.StoreDir != "" && !(path.IsAbs(s.StoreDir) && isQuotable) {
		return errStoreDir
	}
	return nil
}

// Location returns a URL of a valid server and its folder, for display.
func (s Server) Location() string {
	a, err := parseDestination(s.Destination)
	if err != nil {
		return Scheme
	}
	host := a.host
	if strings.Contains(host, ":") {
		host = "[" + host + "]"
	}
	if a.port != "" {
		host += ":" + a.port
	}
	return Scheme + a.login(host) + s.StoreDir
}

// remoteCommand returns the line that the user's shell runs on the server. Operators name it in
// sudoers, and servers run other versions, so it must not change.
func (s Server) remoteCommand() string {
	line := "agentmbx relay " + Command
	if s.Sudo {
		line = "sudo -n " + line
	}
	if s.StoreDir != "" {
		line += " --store-dir " + input.ShellQuote(s.StoreDir)
	}
	return line
}
