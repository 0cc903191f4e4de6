package account

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"os/exec"
	"sync"
	"syscall"
	"time"

	"github.com/agentmbx/agentmbx/relay/input"
	"github.com/agentmbx/agentmbx/relay/safefile"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Kind is where tokens come from.
type Kind string

// The sources, in the order in which they are taken.
const (
	ByCommand Kind = "command" // MBX_ACCOUNT_TOKEN_CMD
	ByFile    Kind = "file"    // MBX_ACCOUNT_TOKEN_FILE
	ByLogin   Kind = "login"   // account.json, for the relay that it names
	ByNone    Kind = ""
)

// String is what a person sets it with.
func (k Kind) String() string {
	switch k {
	case ByCommand:
		return "MBX_ACCOUNT_TOKEN_CMD"
	case ByFile:
		return "MBX_ACCOUNT_TOKEN_FILE"
	case ByLogin:
		return "the sign-in"
	}
	return "none"
}

const (
	commandTimeout = 30 * time.Second
	maxOutput      = 16 << 10
	// AskEvery is how often a source is asked that has nothing new to give.
	AskEvery = 30 * time.Second
)

// ErrWaiting is returned while a source has not answered yet.
var ErrWaiting = errors.New("still waiting for a token")

// SourceOptions say where a home's tokens come from.
type SourceOptions struct {
	Home      string
	Command   string // for sh -c; its stdout is the token
	File      string
	Transport http.RoundTripper // nil for one of its own
	Now       func() time.Time  // nil means time.Now
}

// Source gives the tokens of a home. Safe for concurrent use.
type Source struct {
	o       SourceOptions
	client  *issuerClient
	ctx     context.Context // ended by Close: an answer may outlive the call that asked for it
	cancel  context.CancelFunc
	fetches sync.WaitGroup

	mu      sync.Mutex
	pending chan struct{} // closed when the answer is there; nil while nobody asks
	last    fetchResult
}

// fetchResult is what a source said last.
type fetchResult struct {
	relay string
	kind  Kind
	at    time.Time
	token Token
	cloud wire.PrivateKey
	err   error
	stale bool // an error, the token of before, or one that is nearly over
}

// NewSource makes a source. It asks nobody.
func NewSource(o SourceOptions) *Source {
	s := &Source{o: o, client: newIssuerClient(o.Transport, o.Now)}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	return s
}

// Close ends what is still being asked.
func (s *Source) Close() {
	s.cancel()
	s.fetches.Wait()
	if s.o.Transport == nil {
		s.client.close()
	}
}

// For says where tokens for a relay come from.
func (s *Source) For(relay string) Kind {
	switch {
	case s.o.Command != "":
		return ByCommand
	case s.o.File != "":
		return ByFile
	}
	// One that can't be read is an error when it is asked, not no source.
	if r, err := ReadRecord(s.o.Home); err == nil && r.Resources.Relay == relay || err != nil && !errors.Is(err, ErrNoRecord) {
		return ByLogin
	}
	return ByNone
}

// Token gives a token for a relay, and the cloud key that it is bound to. One
// that was asked for a moment ago is given again. It waits for an answer as long
// as patience says, and returns ErrWaiting then: the next call takes the answer.
func (s *Source) Token(ctx context.Context, relay string, timeout time.Duration) (Token, wire.PrivateKey, error) {
	kind := s.For(relay)
	s.mu.Lock()
	if s.pending == nil {
		now := s.client.now()
		last := s.last
		if age := now.Sub(last.at); last.relay == relay && last.kind == kind && 0 <= age && age < AskEvery &&
			(last.stale || now.Before(last.token.Renew())) {
			s.mu.Unlock()
			return last.token, last.cloud, last.err
		}
		done := make(chan struct{})
		s.pending = done
		s.fetches.Go(func() {
			defer close(done)
			a := s.fetchResult(relay, kind)
			s.mu.Lock()
			defer s.mu.Unlock()
			a.stale = a.err != nil || a.token.equals(s.last.token) || !a.at.Before(a.token.Renew())
			s.last, s.pending = a, nil
		})
	} else {
		timeout = 0 // it was waited for before
	}
	done := s.pending
	s.mu.Unlock()

	t := time.NewTimer(timeout)
	defer t.Stop()
	select {
	case <-done:
	case <-ctx.Done():
		return Token{}, wire.PrivateKey{}, ctx.Err()
	case <-t.C:
		return Token{}, wire.PrivateKey{}, fmt.Errorf("%s: %w", kind, ErrWaiting)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.last.relay != relay || s.last.kind != kind {
		return Token{}, wire.PrivateKey{}, fmt.Errorf("%s: %w", kind, ErrWaiting)
	}
	return s.last.token, s.last.cloud, s.last.err
}

func (s *Source) fetchResult(relay string, kind Kind) fetchResult {
	a := fetchResult{relay: relay, kind: kind}
	if !Private(relay) {
		a.err = errors.New("tokens are not sent over plain HTTP: use the relay's https URL")
	}
	if a.err == nil {
		a.cloud, a.err = loadOrCreateCloudKey(s.o.Home)
	}
	if a.err == nil {
		a.token, a.err = s.fetchToken(relay, kind, a.cloud)
	}
	if a.err != nil {
		a.err = fmt.Errorf("%s: %w", kind, a.err)
	}
	a.at = s.client.now()
	return a
}

func (s *Source) fetchToken(relay string, kind Kind, cloud wire.PrivateKey) (Token, error) {
	var text []byte
	var err error
	switch kind {
	case ByCommand:
		text, err = runCommand(s.ctx, s.o.Command)
	case ByFile:
		if text, err = safefile.Read(s.o.File, maxOutput); errors.Is(err, safefile.ErrTooLarge) {
			err = errOutput
		}
	default:
		r, err := ReadRecord(s.o.Home)
		if err != nil {
			return Token{}, err
		}
		return s.client.relayToken(s.ctx, r, cloud, relay)
	}
	if err != nil {
		return Token{}, err
	}
	return readToken(input.Value(text))
}

var errOutput = fmt.Errorf("the output is more than %d bytes: it must contain only the token", maxOutput)

// runCommand runs a command and returns its stdout. It says nothing of what the command
// said, which may be a token: only how it ended.
func runCommand(parent context.Context, command string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(parent, commandTimeout)
	defer cancel()
	out := &limitedBuffer{left: maxOutput}
	cmd := exec.CommandContext(ctx, "sh", "-c", command)
	cmd.Stdout = out
	// With all that it started: a child of the shell would go on otherwise.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	cmd.WaitDelay = time.Second
	err := cmd.Run()
	var exit *exec.ExitError
	switch {
	case out.overflowed:
		return nil, errOutput
	case parent.Err() != nil:
		return nil, parent.Err()
	case ctx.Err() != nil:
		return nil, fmt.Errorf("the command did not finish within %s: run it by hand to see why", commandTimeout)
	case errors.As(err, &exit) && exit.ExitCode() >= 0:
		return nil, fmt.Errorf("the command failed with exit code %d: run it by hand to see why", exit.ExitCode())
	case errors.As(err, &exit):
		return nil, errors.New("the command was killed: run it by hand to see why")
	case errors.Is(err, exec.ErrWaitDelay):
		return nil, errors.New("the command left a background process with its output open: redirect that process's output")
	case err != nil:
		return nil, errors.New("cannot start the command: check that sh is in PATH")
	}
	return out.b.Bytes(), nil
}

// limitedBuffer keeps what is written to it, up to a bound.
type limitedBuffer struct {
	b          bytes.Buffer
	left       int
	overflowed bool
}

func (w *limitedBuffer) Write(p []byte) (int, error) {
	if w.overflowed = w.overflowed || len(p) > w.left; w.overflowed {
		return 0, errOutput
	}
	w.left -= len(p)
	return w.b.Write(p)
}
