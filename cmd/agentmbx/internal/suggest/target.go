// Package suggest adds the flags that selected a command's host or relay to the commands that
// its messages suggest, so that they work as printed.
//
// It reads finished text, because a message may come from a library or from a remote relay.
// Never pass it text that a user wrote, such as a subject or a reason.
package suggest

import (
	"slices"
	"strings"
	"sync"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/api"
	"github.com/agentmbx/agentmbx/relay/util/input"
)

// The flags that select a relay, and those that only complete a selection.
var (
	relaySelectors = []string{"context", "url", "store-dir"}
	remoteOptions  = []string{"token-file", "ca-file"}
	localOptions   = []string{"config", "backup-dir"}
)

// targetFlags returns the names of the flags that can select what cmd works on.
func targetFlags(cmd *cobra.Command) []string {
	switch path := cmd.CommandPath(); {
	case cmd.Flag("home") != nil:
		return []string{"home"}
	case cmd.Flag("config") != nil: // the --url of "bench" or "context add" selects nothing
		return slices.Concat(relaySelectors, remoteOptions, localOptions)
	case strings.HasPrefix(path, "agentmbx evidence "):
		return []string{"file"}
	case strings.HasPrefix(path, "agentmbx accounts "):
		return []string{"dir"}
	}
	return nil
}

// Target is what the running command works on. A nil Target changes no text. After
// [Target.Record], it is safe for concurrent use.
type Target struct {
	cmd   *cobra.Command
	given map[string]string // the target flags on the command line

	mu   sync.Mutex // cobra changes a command when it is first read
	tree func() *cobra.Command
}

// New returns an empty Target. It calls newTree at most once, and only for a text with a suggestion.
func New(newTree func() *cobra.Command) *Target { return &Target{tree: sync.OnceValue(newTree)} }

// Record reads the command line of cmd. Call it before a context or a variable fills in any flag.
func (t *Target) Record(cmd *cobra.Command) {
	if t == nil {
		return
	}
	t.cmd, t.given = cmd, map[string]string{}
	for _, name := range targetFlags(cmd) {
		if value := t.flagValue(name); value != "" && !mayBeSecret(name, value) {
			t.given[name] = value
		}
	}
	if t.given["store-dir"] != "" { // it overrides a context
		delete(t.given, "context")
	}
}

// mayBeSecret reports whether a flag's value is a mistake that could reveal a token or password.
func mayBeSecret(name, value string) bool {
	if name == "url" {
		return api.CheckURL(value) != nil
	}
	return strings.Contains(value, admin.TokenPrefix)
}

// flagValue returns the present value of one of the command's flags, or "" if it is not set.
func (t *Target) flagValue(name string) string {
	if t.cmd == nil || !t.cmd.Flags().Changed(name) {
		return ""
	}
	return t.cmd.Flag(name).Value.String()
}

// selection is a target as flags.
type selection struct {
	flags    map[string]string
	isRemote bool
	storeDir string // of a local context, for a command that has no --context
}

func (t *Target) selection() selection {
	s := selection{flags: t.given, isRemote: t.flagValue("url") != ""}
	if t.given["context"] != "" {
		s.storeDir = t.flagValue("store-dir")
	}
	return s
}

// Apply returns text with the target's flags at the end of each command that it suggests. It
// skips a command that is in double quotes, is for another machine, or has another target.
func (t *Target) Apply(text string) string {
	if t == nil {
		return text
	}
	return t.apply(text, t.selection())
}

// ApplyContext is like Apply for the relay of a context, or for the target itself if name is "".
func (t *Target) ApplyContext(text, name string) string {
	if t == nil || name == "" || name == t.given["context"] {
		return t.Apply(text)
	}
	return t.apply(text, selection{flags: map[string]string{"context": name}, isRemote: true})
}

// Pinned returns flags that select the relay even if a variable or the current context selected
// it, for a command that may be run much later. storeDir is the folder of a local store.
func (t *Target) Pinned(storeDir string) string {
	switch {
	case t == nil || t.flagValue("url") == "":
		return formatFlag("store-dir", storeDir)
	case t.flagValue("context") != "":
		return formatFlag("context", t.flagValue("context"))
	}
	flags := []string{formatFlag("url", t.flagValue("url"))}
	for _, name := range remoteOptions {
		if value := t.cmd.Flag(name).Value.String(); value != "" { // a variable's value is not marked as set
			flags = append(flags, formatFlag(name, value))
		}
	}
	return strings.Join(flags, " ")
}

func formatFlag(name, value string) string { return "--" + name + " " + input.ShellQuote(value) }

func (t *Target) apply(text string, s selection) string {
	if len(s.flags) == 0 || !strings.Contains(text, program) {
		return text
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	var out strings.Builder
	done := 0
	for _, c := range findCommands(t.tree(), text) {
		command := text[done:c.end]
		if s.flags["dir"] != "" && c.flags["dir"] == "DIR" { // the issuer's messages do not know its folder
			command = strings.Replace(command, " --dir DIR", "", 1)
			delete(c.flags, "dir")
		}
		out.WriteString(command)
		for _, flag := range s.missingFrom(c) {
			out.WriteString(" " + flag)
		}
		done = c.end
	}
	return out.String() + text[done:]
}

// missingFrom returns the flags that c needs to act on the selection.
func (s selection) missingFrom(c command) (flags []string) {
	names := targetFlags(c.cmd)
	switch {
	case c.has("help"):
		return nil
	case s.isRemote && c.cmd.Flag("url") == nil: // it works only on the relay's machine
		return nil
	case c.has("store-dir"):
		names = localOptions
	case c.has("url"), c.has("context"):
		names = remoteOptions
	case s.storeDir != "" && c.cmd.Flag("config") != nil && c.cmd.Flag("context") == nil:
		flags = append(flags, formatFlag("store-dir", s.storeDir))
	}
	for _, name := range names {
		isTargetFlag := slices.Contains(targetFlags(c.cmd), name) && c.cmd.Flag(name) != nil
		if isTargetFlag && s.flags[name] != "" && !c.has(name) {
			flags = append(flags, formatFlag(name, s.flags[name]))
		}
	}
	return flags
}
