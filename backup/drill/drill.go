// Package drill tests that a backup can be restored. It restores the backup into a
// temporary folder, serves it on a loopback port and sends mail through it. The live
// store and its port are not used.
//
// The real queues are compared row by row, before and after. Test mail is sent only
// between temporary hosts whose keys the drill generates. The temporary relay runs no
// sweeps, alerts or backups.
package drill

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"runtime/debug"
	"slices"
	"strings"
	"syscall"
	"time"

	"filippo.io/age"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/host/relayclient"
	"github.com/agentmbx/agentmbx/relay/safefile"
	"github.com/agentmbx/agentmbx/relay/store/owner"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Options say what is drilled.
type Options struct {
	File       string    // the backup, absolute
	Name       string    // replaces File in errors, if File is a temporary copy
	Source     string    // what File is: FromFile (also ""), FromBackup or FromFresh
	TakenAt    time.Time // of a copy without a receipt; zero: what the file says
	Scratch    string    // a folder of ours to make the scratch folder in
	Key        wire.PrivateKey
	Limits     relay.Limits
	Identities []age.Identity
	Version    string
	Log        *slog.Logger
	Now        func() time.Time
	Progress   func(stage string, done, total int64)
	// Free tells the bytes left on a device; nil asks the system.
	Free func(dir string) (int64, error)
	// Record receives what the drill learned about the file: its verification. Later
	// steps test a copy, so their failure says nothing about the file. It may be nil.
	// See backup.Folder.Record.
	Record func(r backup.Report, err error) error

	onStep func(name string) error // for tests: asked as each step begins
}

// Receipt says how a drill went. It stands in the relay log under "drill".
type Receipt struct {
	V       int            `json:"v"`    // 1
	Type    string         `json:"type"` // "relay-drill"
	At      time.Time      `json:"at"`
	File    string         `json:"file"`
	SHA256  string         `json:"sha256"`
	Source  string         `json:"source"`
	Passed  bool           `json:"passed"`
	TakenAt time.Time      `json:"taken_at,omitzero"` // see backup.Report.TakenAt
	RPO     float64        `json:"rpo_seconds"`       // the age of the backup: what of the mail would have to come back from its senders
	RTO     float64        `json:"rto_seconds"`       // from the beginning until the scratch relay answered
	Took    float64        `json:"took_seconds"`
	Items   int64          `json:"items"` // queued and held, of real hosts
	Checks  []backup.Check `json:"checks"`
}

// Failed lists the names of the checks that failed.
func (r Receipt) Failed() (names []string) {
	for _, c := range r.Checks {
		if !c.OK {
			names = append(names, c.Name)
		}
	}
	return names
}

// Verdict is the drill in one line.
func (r Receipt) Verdict() string {
	if failed := r.Failed(); len(failed) > 0 {
		return fmt.Sprintf("failed: %d of %d checks: %s", len(failed), len(r.Checks), strings.Join(failed, ", "))
	}
	if !r.Passed {
		return "not finished"
	}
	if r.Source == FromOffsiteHash {
		return "checked only the hash of the off-site copy: set MBX_BACKUP_AGE_IDENTITY to rehearse its restore"
	}
	return fmt.Sprintf("passed: %d checks; the backup is %s old and took %s to restore", len(r.Checks), Span(r.RPO), Span(r.RTO))
}

// Span is a number of seconds for people.
func Span(seconds float64) string {
	d := time.Duration(seconds * float64(time.Second))
	switch {
	case d < 10*time.Second:
		return d.Round(10 * time.Millisecond).String()
	case d < 48*time.Hour:
		return d.Round(time.Second).String()
	}
	return fmt.Sprintf("%.1f days", d.Hours()/24)
}

// A step is one part of a drill. An error that it returns is a failed check of
// its name; errStop says that the failed check stands in the receipt already.
// What comes after a step that failed is left out.
type step struct {
	name string
	run  func(*drill, context.Context) error
}

var errStop = errors.New("a check failed")

var steps = []step{
	{"verify", (*drill).verifyBackup},
	{"restore", (*drill).restoreBackup},
	{"open", (*drill).openStore},
	{"serve", (*drill).startRelay},
	{"integrity", (*drill).checkIntegrity},
	{"compare", (*drill).compareContents},
	{"enrol", (*drill).enrolHosts},
	{"push", (*drill).checkPush},
	{"pull", (*drill).checkPull},
	{"ack", (*drill).checkAck},
	{"epoch", (*drill).checkStaleEpoch},
	{"sequence", (*drill).checkSequence},
	{"untouched", (*drill).checkUntouched},
}

// drill is one drill while it runs.
type drill struct {
	Options
	receipt    Receipt
	began      time.Time // by the monotonic clock: Now may jump
	scratchDir string    // the scratch folder

	report   backup.Report // of the verification
	restored backup.RestoreReceipt

	lock      *sqlite.Lock // until the store has it
	st        *sqlite.Store
	relay     *relay.Relay
	client    *relayclient.Client
	stopRelay func() error // ends the server

	hosts []*testHost
	mail  []*testMessage
}

// Run drills. A drill that fails is no error but a receipt that says so; an error
// means that the drill could not be done: no such file, no room, an encrypted
// backup without an identity, a system error ([backup.ErrUnchecked]), or the end of ctx. Whatever happens,
// nothing is left of it; what a crash leaves, backup.Folder.SweepPartials removes.
func Run(ctx context.Context, o Options) (Receipt, error) {
	d := &drill{Options: o.withDefaults(), began: time.Now()}
	d.receipt = Receipt{V: 1, Type: "relay-drill", At: d.Now().UTC().Truncate(time.Millisecond), File: d.File, Source: d.Source, Checks: []backup.Check{}}
	err := d.createScratch()
	done := false
	if err == nil {
		done, err = d.runAll(ctx)
		d.recordResult(done, err)
		err = errors.Join(err, d.cleanUp())
	}
	d.receipt.Took = time.Since(d.began).Seconds()
	d.receipt.Passed = done && err == nil && len(d.receipt.Failed()) == 0
	if err != nil {
		return d.receipt, fmt.Errorf("drill %s: %w", d.Name, err)
	}
	return d.receipt, nil
}

func (o Options) withDefaults() Options {
	o.Name = cmp.Or(o.Name, o.File)
	o.Source = cmp.Or(o.Source, FromFile)
	if o.Log == nil {
		o.Log = slog.New(slog.DiscardHandler)
	}
	if o.Now == nil {
		o.Now = time.Now
	}
	if o.Progress == nil {
		o.Progress = func(string, int64, int64) {}
	}
	if o.Free == nil {
		o.Free = safefile.Free
	}
	if o.onStep == nil {
		o.onStep = func(string) error { return nil }
	}
	return o
}

// runAll does the steps in order and reports whether it did them all.
func (d *drill) runAll(ctx context.Context) (done bool, err error) {
	for i, s := range steps {
		if ctx.Err() != nil {
			return false, context.Cause(ctx)
		}
		d.Progress(s.name, int64(i), int64(len(steps)))
		err := d.runStep(ctx, s)
		switch {
		case err == nil:
			continue
		case errors.Is(err, errStop):
			return false, nil
		case ctx.Err() != nil:
			return false, context.Cause(ctx)
		case errors.Is(err, backup.ErrUnchecked), errors.Is(err, backup.ErrEncrypted):
			return false, err
		case errors.Is(err, backup.ErrNoRoom), sqlite.Unwritable(err), errors.As(err, new(syscall.Errno)):
			return false, fmt.Errorf("the backup %w: %s: %w", backup.ErrUnchecked, s.name, err)
		}
		d.failCheck(s.name, "%v", err)
		return false, nil
	}
	d.Progress("done", int64(len(steps)), int64(len(steps)))
	return true, nil
}

// recordResult passes the verdict on the file to Record. Only a finished drill clears an
// earlier failure.
func (d *drill) recordResult(done bool, err error) {
	if d.Record == nil || d.report.Good && !done {
		return
	}
	if err := d.Record(d.report, err); err != nil {
		d.Log.Warn("drill result not recorded; the backup list may be out of date", "err", err)
	}
}

// runStep runs a step. A panic in it is a failed check like any other, and what
// was begun is still cleaned up.
func (d *drill) runStep(ctx context.Context, s step) (err error) {
	defer func() {
		if p := recover(); p != nil {
			d.Log.Error("panic in a drill", "step", s.name, "panic", fmt.Sprint(p), "stack", string(debug.Stack()))
			err = fmt.Errorf("panic: %v", p)
		}
	}()
	if err := d.onStep(s.name); err != nil {
		return err
	}
	return s.run(d, ctx)
}

// addCheck notes what was looked at.
func (d *drill) addCheck(name string, ok bool, format string, args ...any) {
	d.receipt.Checks = append(d.receipt.Checks, backup.Check{Name: name, OK: ok, Text: fmt.Sprintf(format, args...)})
}

// passCheck and failed are check; failed answers what ends a step.
func (d *drill) passCheck(name, format string, args ...any) { d.addCheck(name, true, format, args...) }

func (d *drill) failCheck(name, format string, args ...any) error {
	d.addCheck(name, false, format, args...)
	return errStop
}

// createScratch makes the scratch folder, if there is room for what will stand in it.
func (d *drill) createScratch() error {
	st, err := os.Stat(d.File)
	if err != nil {
		return err
	}
	if err := owner.MkdirAll(d.Scratch, 0o700); err != nil {
		return err
	}
	_, disk, _ := safefile.Space(d.Scratch) // 0 if unknown; Free reports the error
	need := backup.DrillSpace(st.Size(), disk)
	if left, err := d.Free(d.Scratch); err != nil {
		return fmt.Errorf("check the free space in %s: %w", d.Scratch, err)
	} else if left < need {
		return fmt.Errorf("%w: %s has %d MiB free, a drill of this backup needs %d MiB; free up space there and run the drill again",
			backup.ErrNoRoom, d.Scratch, left>>20, (need+1<<20-1)>>20)
	}
	d.scratchDir, err = owner.MkdirTemp(d.Scratch, backup.DrillPrefix(d.Key.Public())) // mode 0700
	return err
}

// cleanUp stops what runs and removes what was made.
func (d *drill) cleanUp() error {
	var errs []error
	if d.client != nil {
		d.client.Close()
	}
	if d.stopRelay != nil {
		errs = append(errs, d.stopRelay())
	}
	if d.st != nil {
		errs = append(errs, d.st.Close())
	}
	if d.lock != nil {
		errs = append(errs, d.lock.Release())
	}
	return errors.Join(append(errs, os.RemoveAll(d.scratchDir))...)
}

// testHostKeys are those of the drill's own hosts.
func (d *drill) testHostKeys() (keys []wire.PublicKey) {
	for _, h := range d.hosts {
		keys = append(keys, h.caller.Key.Public())
	}
	return slices.Clip(keys)
}
