package cmdutil

import (
	"fmt"
	"io"
	"os"
	"os/user"

	"github.com/charmbracelet/x/term"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/suggest"
	"github.com/agentmbx/agentmbx/relay/util/lazyregexp"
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
