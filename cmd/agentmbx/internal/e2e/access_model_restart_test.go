package e2e

import (
	"errors"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/api"
	"github.com/agentmbx/agentmbx/admin/workflow"
	"github.com/agentmbx/agentmbx/backup/restore"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// restoreRunning has the running relay restart and restore a backup, which loses no fact. Access
// changes while the plan awaits confirmation. A replica must refuse.
func (s *scenario) restoreRunning() bool {
	d := s.relay
	if d.bucketDown {
		return false
	}
	b := s.pick(s.restorableBackups(d.settings))
	if b.source == "" {
		return false
	}
	if d.onPostgres {
		s.logf("ask a replica to restore backup %d", b.number)
		d.online("restore", b.source, "--restart", "--yes").want(s.t, cmdutil.CodeRefused, "replica")
		return true
	}
	if filepath.IsAbs(b.source) {
		s.damageDuringPlan(b)
	}
	s.restartInto(b, func() {
		s.changeTokens()
		s.changeJobs()
		if s.pick([]func() bool{s.revoke, s.revoke, s.block, s.rotate, s.hold})() {
			s.reach(changedDuringPlan)
		}
	})
	if d.settings.bucket { // a graceful stop uploads the latest changes
		maps.Copy(s.model.bucket, s.model.store)
	}
	s.restoreTokens(b.facts)
	s.model.merge(b.facts)
	s.folderBackup = storeCopy{} // a restored relay takes a backup
	lacking := s.model.onlyInBucket()
	s.noteStart(d.settings)
	if d.settings.bucket && s.bucketInDoubt {
		s.reviewStart(lacking)
	}
	return true
}

// damageDuringPlan changes a copy of b after its plan. The relay must refuse it, and keep its store.
func (s *scenario) damageDuringPlan(b storeCopy) {
	d := s.relay
	s.logf("plan to restore a copy of backup %d, and damage it", b.number)
	file, content := filepath.Join(s.t.TempDir(), "copy"), []byte(readFile(s.t, b.source))
	writeFile(s.t, file, string(content))
	restores := len(restoresOf(s.t, d.dir))
	_, err := restoreAfter(s.t, d.dir, admin.RestoreAction{File: file}, func() {
		content[len(content)/2] ^= 1
		writeFile(s.t, file, string(content))
	})
	if !errors.Is(err, errkind.ErrUnhealthy) {
		s.t.Fatalf("got %v; want the backup refused as damaged", err)
	}
	testkit.Equal(s.t, "restores", len(restoresOf(s.t, d.dir)), restores)
	if epoch := testkit.Must(api.At(d.dir).Status(s.t.Context())).Epoch; epoch != d.epoch {
		d.WaitUntil("a merge of waiting mail accounts for the epoch "+epoch, func() bool {
			return slices.ContainsFunc(strings.Split(d.Output.String(), "\n"), func(line string) bool {
				return strings.Contains(line, epoch) && strings.Contains(line, "waiting mail from the bucket had to be merged")
			})
		})
	}
}

// restartInto restores b beside the running relay, and calls meanwhile before it confirms the plan.
func (s *scenario) restartInto(b storeCopy, meanwhile func()) {
	d := s.relay
	d.awaitIdle()
	s.logf("plan to restore backup %d", b.number)
	action := admin.RestoreAction{Action: admin.Action{Actor: "test"}, File: b.source}
	receipt, err := workflow.Restore(s.t.Context(), api.At(d.dir), action, func(restore.Receipt) error {
		meanwhile()
		s.preserved = s.queuedMail()
		s.logf("restart and restore")
		d.client.Close()
		d.started = time.Now().Truncate(time.Millisecond)
		return nil
	}, nil)
	testkit.Succeeds(s.t, "restore", err)
	d.epoch = receipt.To
}

// tryEachRestrictionDuringAPlan requires a restore to keep a restriction that is newer than its
// plan. The bucket is down, so only the replaced store has it.
func tryEachRestrictionDuringAPlan(t *testing.T) {
	testkit.Program(t)
	for _, r := range loneRestrictions {
		if r.authority == openAuthority { // closing the relay takes a restart, which ends the plan
			continue
		}
		t.Run(r.name, func(t *testing.T) {
			t.Parallel()
			s := newScenario(t, 0)
			defer s.printSteps()
			k := s.setUpOneSender(r.authority)
			if r.before != nil {
				r.before(s, k)
			}
			manifest := s.relay.backUp(filepath.Join(t.TempDir(), "relay.backup"))
			s.restartInto(s.describeCopy(1, manifest.File), func() {
				s.failBucket()
				r.apply(s, k)
			})
			s.check()
		})
	}
}
