// Package cmdutil provides the streams, exit codes, tables and flags that commands share.
package cmdutil

import (
	"fmt"
	"io"
	"os"
	"os/user"
)

// IsTerminal reports whether w is a terminal whose lines can be written over.
func IsTerminal(w io.Writer) bool {
	f, ok := w.(*os.File)
	if !ok || os.Getenv("TERM") == "dumb" {
		return false
	}
	fi, err := f.Stat()
	return err == nil && fi.Mode()&os.ModeCharDevice != 0
}

// Actor identifies the user of a command in the relay log.
func Actor() string {
	name := fmt.Sprintf("uid %d", os.Getuid())
	if u, err := user.Current(); err == nil {
		name = u.Username
	}
	return "cli:" + name
}

// Interactive reports whether the input may be a terminal.
func Interactive(in io.Reader) bool {
	f, ok := RawInput(in).(*os.File)
	if !ok {
		return false
	}
	fi, err := f.Stat()
	if err != nil || fi.Mode()&os.ModeCharDevice == 0 {
		return false
	}
	null, err := os.Stat(os.DevNull)
	return err != nil || !os.SameFile(fi, null)
}

// Streams holds a command's standard input, output and error.
type Streams struct {
	In  io.Reader
	Out io.Writer // results
	Err io.Writer // errors, prompts and progress
}
