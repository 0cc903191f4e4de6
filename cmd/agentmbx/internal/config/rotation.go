package config

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"time"

	"github.com/agentmbx/agentmbx/backup/offsite"
	"github.com/agentmbx/agentmbx/relay/util/backoff"
	"github.com/agentmbx/agentmbx/relay/util/fault"
	"github.com/agentmbx/agentmbx/relay/util/input"
	"github.com/agentmbx/agentmbx/relay/util/lazyregexp"
)

const secretCheckEvery = 5 * time.Second

var (
	// descriptorPath matches the files that not every system can read twice.
	descriptorPath = lazyregexp.New(`^/(dev/stdin$|dev/fd/|proc/self/fd/)`)
	// loginPart matches the user and password in a URL or a keyword/value connection string.
	loginPart = lazyregexp.New(`://([^/?#]*@)?|[?&](user|password)=[^&]*|(^|\s)(user|password)\s*=\s*('(\\.|[^'\\])*'|\S*)`)
)

// SecretFiles reads the _FILE forms of the rotating settings again. It is safe for concurrent
// use, and nil if there are none.
type SecretFiles struct {
	mu   sync.Mutex
	last map[string]entry // the last valid contents, by setting
}

// secretFiles returns the files that the last read used for the rotating settings in table.
func (r *Reader) secretFiles(table []Setting) *SecretFiles {
	last := map[string]entry{}
	for _, st := range table {
		if from := r.sources[st.name()]; st.rotates && from.valueFile != "" && !descriptorPath().MatchString(from.valueFile) {
			last[st.name()] = entry{text: r.texts[st.name()], source: from}
		}
	}
	if len(last) == 0 {
		return nil
	}
	return &SecretFiles{last: last}
}

// apply sets each setting in table to the contents of its file, or else to the last valid ones.
func (f *SecretFiles) apply(table []Setting) (errs error) {
	if f == nil {
		return nil
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, st := range table {
		e, ok := f.last[st.name()]
		if !ok {
			continue
		}
		text, err := readSecretFile(e.valueFile)
		// A half-written URL can be valid, but name another database or lack its sslmode.
		if err == nil && !strings.HasPrefix(st.Key, "s3.") && withoutLogin(text) != withoutLogin(e.text) {
			err = errors.New("more than the user and password changed, which requires a restart")
		}
		if err == nil {
			err = st.value.set(text)
		}
		if err != nil {
			errs = errors.Join(errs, fmt.Errorf("%s: %w; the previous value is still in use", e.source, err), st.value.set(e.text))
			continue
		}
		f.last[st.name()] = entry{text: text, source: e.source}
	}
	return errs
}

func withoutLogin(url string) string { return loginPart().ReplaceAllString(input.Trim(url), "") }

// Watch reports a file that fails two checks in a row, and its recovery, until ctx ends.
func (f *SecretFiles) Watch(ctx context.Context, log *slog.Logger) {
	table := append(new(Settings).Table(), new(EvidenceSettings).Table()...)
	var previous error
	var reported string // even a first success is reported, which resolves the alert of an earlier process
	for f != nil {
		if backoff.Sleep(ctx, secretCheckEvery) != nil {
			return
		}
		err := f.apply(table)
		isSettled := err == nil || previous != nil // a single failure may be a file that is being replaced
		if isSettled && fmt.Sprint(err) != reported {
			fault.Task(log, "read the secret files", err)
			reported = fmt.Sprint(err)
		}
		previous = err
	}
}

// Refresh implements [offsite.Refresher].
func (f *SecretFiles) Refresh(c offsite.Config) offsite.Config {
	return Settings{S3: c, SecretFiles: f}.Current().S3
}

// Current returns s with the credentials that its secret files hold now.
func (s Settings) Current() Settings {
	_ = s.SecretFiles.apply(s.Table()) // Watch reports a lasting error
	return s
}

// CurrentURLs implements postgres.Options.CurrentURLs.
func (s Settings) CurrentURLs() (url, directURL string) {
	s = s.Current()
	return s.DatabaseURL, s.DatabaseDirectURL
}

// Current returns s with the credentials that its secret files hold now.
func (s EvidenceSettings) Current() EvidenceSettings {
	_ = s.SecretFiles.apply(s.Table()) // Watch reports a lasting error
	return s
}
