package cmdutil

import (
	"fmt"
	"io"
	"os"
	"os/user"
	"slices"

	"github.com/charmbracelet/x/term"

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
func Actor() string {
	name := fmt.Sprintf("uid %d", os.Getuid())
	if u, err := user.Current(); err == nil {
		name = u.Username
	}
	return actorName(name, os.Getuid(), os.Getenv("SUDO_USER"))
}

// sudoUserName allows no space or colon, so a name cannot imitate another part of an actor.
var sudoUserName = lazyregexp.New(`^[\pL\pN_.@$\\-]+$`)

// maxSudoUser leaves room in an actor for a token's name and an address.
const maxSudoUser = 48

// actorName adds the user who ran sudo. Anyone can set SUDO_USER, so it never replaces the
// real user, and counts only for the two users that operators become.
func actorName(user string, uid int, sudoUser string) string {
	actor := "cli:" + user
	if uid != 0 && user != ServiceUser {
		return actor
	}
	if sudoUser == user || len(sudoUser) > maxSudoUser || !sudoUserName().MatchString(sudoUser) {
		return actor
	}
	return actor + " sudo:" + sudoUser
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
