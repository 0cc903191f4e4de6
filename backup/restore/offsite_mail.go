package restore

import (
	"context"
	"errors"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/display"
)

// offsiteMail keeps the waiting mail in the bucket from failing a restore that would succeed without it.
type offsiteMail struct {
	added   bool  // the last merge was given some
	failure error // of the merge after which it was left out
}

// giveUpAfter reports whether a merge that failed with err should be repeated without that mail.
func (m *offsiteMail) giveUpAfter(err error) bool {
	full := errors.Is(err, store.ErrFull)
	failedSync := sqlite.Unwritable(err) && !full
	if !m.added || failedSync || isInterrupted(err) || errors.Is(err, sqlite.ErrReplaced) {
		return false
	}
	m.failure = err
	return true
}

// offsiteMailReader returns sqlite.RestoreOptions.OffsiteMail for the next merge. An intact
// current store has the same mail, or else the running relay merges it.
func (j *job) offsiteMailReader(ctx context.Context) func(map[string]int64, func([]store.Item) error) ([]string, error) {
	m := &j.offsiteMail
	m.added = false
	intact := j.current.isIntact()
	relayCanMerge := !j.OtherIdentity && j.Database == nil
	skipIfIntact := relayCanMerge || j.withoutMail || m.failure != nil
	skip := intact && skipIfIntact
	if skip || j.bucket == nil {
		return nil
	}
	return func(has map[string]int64, add func([]store.Item) error) ([]string, error) {
		switch {
		case errors.Is(m.failure, store.ErrFull):
			return []string{"there is too little disk space for the waiting mail in the bucket: enlarge the volume, and the relay merges it"}, nil
		case m.failure != nil:
			return []string{"the waiting mail in the bucket was not merged: " + display.FirstLine(m.failure)}, nil
		}
		in := j.report.Info
		in.Heartbeat = j.report.TakenAt()
		losses, err := j.bucket.readMail(ctx, in, has, func(items []store.Item) error {
			m.added = true
			j.Progress("merge the waiting mail", 0, 0)
			return add(items)
		})
		if intact && len(losses) > 0 { // the store lacked that mail before, and the relay reports it
			j.Log.Warn(losses[0])
			return nil, err
		}
		return losses, err
	}
}
