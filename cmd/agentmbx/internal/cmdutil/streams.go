package cmdutil

import (
	"fmt"
	"io"
	"net/netip"
	"os"
	"os/user"
	"slices"
	"strings"

	"github.com/charmbracelet/x/term"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/describe"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/suggest"
	"github.com/agentmbx/agentmbx/relay/util/lazyregexp"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

// IsTerminal reports whether w is a terminal whose lines can be written over.
func IsTerminal(w io.Writer) bool {
	if q, ok := w.(quietWriter); ok && !IsQuiet(w) {
		w = q.to
	}
	f, ok := w.(*os.File)
	if !ok || os.Getenv("TERM") == "dumb" {
		return false
	}
	fi, err := f.Stat()
	return err == nil && fi.Mode()&os.ModeCharDevice != 0
}

// TerminalSize returns the size of the terminal w, or 80 by 24 if that is unknown.
func TerminalSize(w io.Writer) (width, height int) {
	if q, ok := w.(quietWriter); ok {
		w = q.to
	}
	if f, ok := w.(*os.File); ok {
		if width, height, err := term.GetSize(f.Fd()); err == nil && width > 0 && height > 0 {
			return width, height
		}
	}
	return 80, 24
}

// ServiceUser is the user in docs/install/agentmbx-relay.service.
const ServiceUser = "agentmbx-relay"

// Actor identifies the user of a command in the relay log, as in "cli:ann" or "cli:root sudo:ann".
func Actor() string { return actorName(userName(), os.Getuid(), os.Getenv("SUDO_USER")) }

// SSHOrigin identifies the SSH login that this process runs in, as in "ssh:root from:192.0.2.7" or
// "ssh:ann via:sudo". By default, sudo removes the variable that has the address.
func SSHOrigin() string {
	name := userName()
	origin := admin.SSHActor + name
	if caller := os.Getenv("SUDO_USER"); isSudoCaller(name, os.Getuid(), caller) {
		origin = admin.SSHActor + caller + " via:sudo"
	}
	client, _, _ := strings.Cut(os.Getenv("SSH_CONNECTION"), " ")
	if address, err := netip.ParseAddr(client); err == nil {
		origin += " from:" + address.WithZone("").String()
	}
	return origin
}

func userName() string {
	if u, err := user.Current(); err == nil {
		return u.Username
	}
	return fmt.Sprintf("uid %d", os.Getuid())
}

// sudoUserName allows no space or colon, so a name cannot imitate another part of an actor.
var sudoUserName = lazyregexp.New(`^[\pL\pN_.@$\\-]+$`)

// maxSudoUser leaves room in an actor for a token's name and an address.
const maxSudoUser = 48

// actorName adds the user who ran sudo to the real user.
func actorName(user string, uid int, sudoUser string) string {
	if !isSudoCaller(user, uid, sudoUser) {
		return "cli:" + user
	}
	return "cli:" + user + " sudo:" + sudoUser
}

// isSudoCaller reports whether to believe SUDO_USER. Anyone can set it, so it counts only for
// the two users that operators become.
func isSudoCaller(user string, uid int, sudoUser string) bool {
	if uid != 0 && user != ServiceUser {
		return false
	}
	return sudoUser != user && len(sudoUser) <= maxSudoUser && sudoUserName().MatchString(sudoUser)
}

// Interactive reports whether the input is a terminal.
func Interactive(in io.Reader) bool {
	f, ok := RawInput(in).(*os.File)
	if !ok {
		return false
	}
	conn, err := f.SyscallConn() // unlike Fd, it leaves the file's blocking mode alone
	if err != nil {
		return false
	}
	isTerminal := false
	err = conn.Control(func(fd uintptr) { isTerminal = term.IsTerminal(fd) })
	return err == nil && isTerminal
}

// Streams holds a command's standard input, output and error.
type Streams struct {
	In  io.Reader
	Out io.Writer // results
	Err io.Writer // errors, prompts and progress

	Target *suggest.Target // see Suggest; may be nil
}

// Suggest adds the command's --home, --context or other target to the commands that text
// suggests. text must not contain what a user wrote, except in double quotes.
func (e Streams) Suggest(text string) string { return e.Target.Apply(text) }

// SuggestAll is [Streams.Suggest] for each of several lines.
func (e Streams) SuggestAll(lines []string) []string {
	lines = slices.Clone(lines)
	for i, line := range lines {
		lines[i] = e.Suggest(line)
	}
	return lines
}

// SuggestInFacts is [Streams.Suggest] for the facts that give advice.
func (e Streams) SuggestInFacts(facts describe.Facts) describe.Facts {
	return facts.MapAdvice(e.Suggest)
}

// Advise prints a note or warning on stderr, after [Streams.Suggest]. The caller makes untrusted
// text [Printable].
func (e Streams) Advise(text string) { fmt.Fprintln(e.Err, e.Suggest(text)) }

// Advice is like [Lines], for lines that may suggest commands.
func Advice(value any, lines ...string) *Result {
	return &Result{value: value, print: func(e Streams) error { return PrintLines(e.Out, e.SuggestAll(lines)...) }}
}

// WarnOfShare warns on e.Err if dir, which setting selects, is on a network share.
func WarnOfShare(e Streams, dir, setting string) {
	if problem, fix := safefile.ShareWarning(dir, setting); problem != "" {
		fmt.Fprintf(e.Err, "warning: %s: %s\n", Printable(problem), fix)
	}
}
