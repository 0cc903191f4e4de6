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
	"syscall"
	"time"

	"filippo.io/age"

	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/restore"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/client"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Options configures [Run].
type Options struct {
	File       string    // absolute path of the backup
	Name       string    // replaces File in errors, if File is a temporary copy
	Source     string    // where File came from, such as FromBackup; "" means FromFile
	TakenAt    time.Time // time of a copy without a manifest; zero means the time in the file
	Scratch    string    // private folder in which to create the scratch folder
	Key        wire.PrivateKey
	FormerKeys []string // see backup.VerifyOptions
	Limits     relay.Limits
	Identities []age.Identity
	Version    string
	Log        *slog.Logger
	Now        func() time.Time
	Progress   func(stage string, done, total int64)
	// Free returns the free bytes on the device of dir. If nil, the system is asked.
	Free func(dir string) (int64, error)
	// Record receives what the drill learned about the file: its verification. Later
	// steps test a copy, so their failure says nothing about the file. It may be nil.
	// See backup.Folder.Record.
	Record func(r backup.Report, err error) error

	onStep func(name string) error // test hook, called before each step
}

// A step is one part of a drill. If it returns an error, the drill records a failed check
// with the step's name and skips the remaining steps. errStop means that the step has
// already recorded its failed check.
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

// drill holds the state of one call of [Run].
type drill struct {
	Options
	receipt    Receipt
	began      time.Time // from the monotonic clock, because Now may jump
	scratchDir string

	report   backup.Report // result of the verification
	restored restore.Receipt

	dedupCheckIndex int // where the receipt lists the comparison of the dedup rows

	lock      *sqlite.Lock // nil once the open store owns it
	st        *sqlite.Store
	relay     *relay.Control
	client    *client.Client
	stopRelay func() error // stops the server and waits for it

	hosts []*testHost
	mail  []*testMessage
}

// Run drills the backup o.File. A failed drill is reported in the receipt, not as an error.
// An error means that the drill could not run: the file is missing, the disk is too full,
// the backup is encrypted and there is no identity, ctx ended, or a system call failed
// ([backup.ErrUnchecked]).
//
// Run always removes its scratch folder. After a crash, [backup.Folder.SweepPartials] removes it.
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
	o.Log = cmp.Or(o.Log, slog.New(slog.DiscardHandler))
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

// runAll runs the steps in order and reports whether all of them succeeded.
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
		case errors.Is(err, backup.ErrNoSpace), sqlite.Unwritable(err), errors.As(err, new(syscall.Errno)):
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
	if d.Record == nil {
		return
	}
	if d.report.Good && !done {
		return
	}
	if err := d.Record(d.report, err); err != nil {
		d.Log.Warn("drill result not recorded; the backup list may be out of date", "err", err)
	}
}

// runStep runs s and converts a panic into an error, so that the drill records a failed
// check and still cleans up.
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

// addCheck adds a check's result to the receipt.
func (d *drill) addCheck(name string, ok bool, format string, args ...any) {
	d.receipt.Checks = append(d.receipt.Checks, backup.Check{Name: name, OK: ok, Text: fmt.Sprintf(format, args...)})
}

// passCheck records a check that passed.
func (d *drill) passCheck(name, format string, args ...any) { d.addCheck(name, true, format, args...) }

// failCheck records a check that failed and returns errStop.
func (d *drill) failCheck(name, format string, args ...any) error {
	d.addCheck(name, false, format, args...)
	return errStop
}

// createScratch checks the free disk space and creates the scratch folder.
func (d *drill) createScratch() error {
	_, err := os.Stat(d.File)
	if err != nil {
		return err
	}
	if err := safefile.MkdirAll(d.Scratch, 0o700); err != nil {
		return err
	}
	_, disk, _ := safefile.Space(d.Scratch) // 0 if unknown; Free reports the error
	need := backup.DrillSpace(backup.SizesOf(d.File, d.Identities).Plain, disk)
	if left, err := d.Free(d.Scratch); err != nil {
		return fmt.Errorf("check the free space in %s: %w", d.Scratch, err)
	} else if left < need {
		return fmt.Errorf("%w: %s has %d MiB free, a drill of this backup needs %d MiB",
			backup.ErrNoSpace, d.Scratch, left>>20, (need+1<<20-1)>>20)
	}
	d.scratchDir, err = safefile.MkdirTemp(d.Scratch, backup.DrillPrefix(d.Key.Public())) // mode 0700
	return err
}

// cleanUp stops the relay, closes the store and removes the scratch folder.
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
