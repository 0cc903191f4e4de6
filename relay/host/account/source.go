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

	"github.com/agentmbx/agentmbx/relay/internal/timeouts"
	"github.com/agentmbx/agentmbx/relay/util/input"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Kind identifies a source of tokens.
type Kind string

// The sources, in order of precedence.
const (
	ByCommand Kind = "command" // MBX_ACCOUNT_TOKEN_CMD
	ByFile    Kind = "file"    // MBX_ACCOUNT_TOKEN_FILE
	ByLogin   Kind = "login"   // account.json, for the relay that it names
	ByNone    Kind = ""
)

// String returns the source's name for messages.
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
	// MinFetchInterval is the shortest interval between fetches from a source that has no new token.
	MinFetchInterval = 30 * time.Second
)

// ErrWaiting is returned while a token is still being fetched.
var ErrWaiting = errors.New("still waiting for a token")

// SourceOptions configures [NewSource].
type SourceOptions struct {
	Home      string
	Command   string // run with sh -c; prints the token
	File      string
	Transport http.RoundTripper // nil means a new transport
	Now       func() time.Time  // nil means time.Now
}

// Source provides a host's tokens. It is safe for concurrent use.
type Source struct {
	o       SourceOptions
	client  *issuerClient
	ctx     context.Context // cancelled by Close, because a fetch may outlive the call that started it
	cancel  context.CancelFunc
	fetches sync.WaitGroup

	mu      sync.Mutex
	pending chan struct{} // closed when the current fetch ends; nil if there is none
	last    fetchResult
}

// fetchResult is the outcome of one fetch.
type fetchResult struct {
	relay    string
	kind     Kind
	clientID string // of the sign-in, if there was one
	at       time.Time
	token    Token
	cloud    wire.PrivateKey
	err      error
	stale    bool // the fetch failed, or its token is unchanged or about to expire
}

// isReusable reports whether it is too early for another fetch.
func (r fetchResult) isReusable(now time.Time) bool {
	age := now.Round(0).Sub(r.at) // the monotonic clock stops while the machine sleeps
	if age < 0 || age >= MinFetchInterval {
		return false
	}
	return r.stale || now.Before(r.token.RenewAt())
}

// NewSource returns a Source. It fetches nothing until Token is called.
func NewSource(o SourceOptions) *Source {
	s := &Source{o: o, client: newIssuerClient(o.Transport, o.Now)}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	return s
}

// Close cancels any fetch in progress and waits for it.
func (s *Source) Close() {
	s.cancel()
	s.fetches.Wait()
	if s.o.Transport == nil {
		s.client.close()
	}
}

// For returns the source that provides tokens for a relay.
func (s *Source) For(relay string) Kind {
	switch {
	case s.o.Command != "":
		return ByCommand
	case s.o.File != "":
		return ByFile
	}
	switch r, err := ReadRecord(s.o.Home); {
	case errors.Is(err, ErrNoRecord):
		return ByNone
	case err != nil: // an unreadable record counts as a sign-in, so that Token reports its error
		return ByLogin
	case r.Resources.Relay == relay:
		return ByLogin
	}
	return ByNone
}

// Token returns a token for a relay, and the cloud key that it is bound to.
//
// A fetch runs a command, reads a file or asks the issuer, so it may be slow. It belongs to the
// Source and not to the call: at most one runs at a time, and ctx does not cancel it. The call
// that starts it waits for up to timeout, and then returns ErrWaiting. Other calls return
// ErrWaiting at once while it runs. A later call gets the result.
//
// The last result, even an error, is reused for MinFetchInterval by calls with the same relay,
// kind of source and sign-in. That ends early only if the fetch gave a new token, which has since
// become due for renewal. A source that fails, or repeats an old token, is therefore not asked on
// every call.
func (s *Source) Token(ctx context.Context, relay string, timeout time.Duration) (Token, wire.PrivateKey, error) {
	kind := s.For(relay)
	record, _ := ReadRecord(s.o.Home) // a fetch that needs the record reports its error
	s.mu.Lock()
	if s.pending == nil {
		now := s.client.now()
		last := s.last
		if last.relay == relay && last.kind == kind && last.clientID == record.ClientID && last.isReusable(now) {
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
			// A token that expired during the fetch, as when the machine slept, is not the source's fault.
			slept := now.Before(a.token.RenewAt()) && !a.at.Before(a.token.Expires)
			due := !slept && !a.at.Before(a.token.RenewAt())
			a.clientID, a.stale = record.ClientID, a.err != nil || a.token.equals(s.last.token) || due
			s.last, s.pending = a, nil
		})
	} else {
		timeout = 0 // an earlier call has already waited for this fetch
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
	if !isSecureURL(relay) {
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

// runCommand runs a shell command and returns its stdout. Errors report only how it ended,
// because its output may contain a token.
func runCommand(parent context.Context, command string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(parent, timeouts.Of(commandTimeout))
	defer cancel()
	out := &limitedBuffer{left: maxOutput}
	cmd := exec.CommandContext(ctx, "sh", "-c", command)
	cmd.Stdout = out
	// Kill the whole process group, so that the shell's children do not keep running.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	cmd.WaitDelay = timeouts.Of(time.Second)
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

// limitedBuffer is a buffer that fails writes beyond a size limit.
type limitedBuffer struct {
	b          bytes.Buffer
	left       int
	overflowed bool
}

func (b *limitedBuffer) Write(p []byte) (int, error) {
	if b.overflowed = b.overflowed || len(p) > b.left; b.overflowed {
		return 0, errOutput
	}
	b.left -= len(p)
	return b.b.Write(p)
}
