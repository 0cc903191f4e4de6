package service_test

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"filippo.io/age"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/internal/admintest"
	"github.com/agentmbx/agentmbx/admin/service"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// restartableRig is a relay with a bucket and an identity, whose settings a test can change.
type restartableRig struct {
	*rig
	options service.Options
}

func newRestartableRig(t *testing.T) *restartableRig {
	r := new(restartableRig)
	r.rig = newRig(t, withoutSchedules, admintest.StartBucket(t).Use, withNewIdentity, func(o *service.Options) { r.options = *o })
	r.MustRunJob(admin.JobBackup, nil)
	return r
}

func withNewIdentity(o *service.Options) {
	identity, folder := testkit.AgeIdentity(), *o.Backups
	folder.Recipients = []age.Recipient{identity.Recipient()}
	o.Backups, o.Identities, o.AllowUnencrypted = &folder, []age.Identity{identity}, false
}

// restart starts the relay with changes to its first settings.
func (r *restartableRig) restart(change func(*service.Options)) {
	r.T.Helper()
	testkit.NoError(r.T, r.Close())
	o := r.options
	change(&o)
	r.Local = testkit.Must(service.New(o))
	testkit.NoError(r.T, r.Started(r.T.Context()))
}

//test:slow
func TestNewRecipientTakesABackup(t *testing.T) {
	t.Parallel()
	r := newRestartableRig(t)
	r.restart(func(*service.Options) {})
	r.wantConditions()
	r.restart(withNewIdentity)
	r.wantConditions("backup-recipient-changed")
	r.RunScheduler()
	testkit.WaitUntil(t, "a backup ends the condition", func() bool { return r.problems() == "" })
	r.MustRunJob(admin.JobDrill, nil)
}

func TestIdentityThatCannotRestore(t *testing.T) {
	t.Parallel()
	r := newRestartableRig(t)
	r.restart(func(o *service.Options) { o.Identities = nil })
	r.wantConditions() // the operator keeps it elsewhere
	r.restart(func(o *service.Options) { o.Identities, o.RestoreIfEmpty = nil, true })
	r.wantConditions("backup-identity-missing")

	file := filepath.Join(t.TempDir(), "backup.key")
	write := func(id age.Identity) {
		testkit.NoError(t, os.WriteFile(file, []byte(id.(*age.X25519Identity).String()), 0o600))
	}
	write(r.options.Identities[0])
	r.restart(func(o *service.Options) { o.Identities, o.IdentityFile = nil, file })
	r.wantConditions()
	write(testkit.AgeIdentity())
	r.wantConditions("bucket-identity")
	testkit.NoError(t, os.Remove(file))
	r.wantConditions("backup-identity-missing")
}

func TestLostBucketCanBeAcknowledged(t *testing.T) {
	t.Parallel()
	r := newRestartableRig(t)
	withoutBucket := func(o *service.Options) { o.Offsite = nil }
	acknowledge := func(dryRun bool) error {
		_, err := r.Acknowledge(t.Context(), admin.AcknowledgeAction{Action: byAnn, ID: "bucket-unset", DryRun: dryRun})
		return err
	}
	testkit.ErrorIs(t, "with the bucket", acknowledge(false), errkind.ErrNotFound)
	r.restart(withoutBucket)
	testkit.NoError(t, acknowledge(true))
	r.wantConditions("bucket-unset")
	testkit.NoError(t, acknowledge(false))
	r.restart(withoutBucket)
	r.wantConditions()

	r.restart(func(*service.Options) {})
	r.MustRunJob(admin.JobBackup, nil)
	r.restart(withoutBucket)
	r.wantConditions("bucket-unset")
}

func TestRestoreIfEmptyExpectsABucket(t *testing.T) {
	t.Parallel()
	r := newRig(t, func(o *service.Options) { o.RestoreIfEmpty = true })
	testkit.NoError(t, r.Started(t.Context()))
	r.wantConditions("bucket-unset")
}

func TestDrillWithAnotherIdentityFailsOnlyItsRequest(t *testing.T) {
	t.Parallel()
	r := newRestartableRig(t)
	file := filepath.Join(t.TempDir(), "old.key")
	testkit.NoError(t, os.WriteFile(file, []byte(testkit.AgeIdentity().String()), 0o600))
	testkit.Equal(t, "the drill's code", r.RunJob(admin.JobDrill, admin.DrillArgs{Identity: file}).Code, "UNHEALTHY")
	r.wantConditions()
}

func TestReadOnlyModeThatIsLeftOn(t *testing.T) {
	t.Parallel()
	r := newRestartableRig(t)
	for _, staging := range []bool{false, true} {
		r.restart(func(o *service.Options) {
			o.Offsite, o.ReadOnlyBucket = nil, "s3://box/relay"
			if !staging {
				asRehearsal(o)
			}
		})
		for _, want := range []string{"rehearsal", "bucket-read-only"} {
			r.monitorFor(40 * time.Minute)
			if staging {
				r.wantConditions()
			} else {
				r.wantConditions(want)
			}
		}
	}
}
