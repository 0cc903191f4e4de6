package screens

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/describe"
	"github.com/agentmbx/agentmbx/admin/health"
	"github.com/agentmbx/agentmbx/admin/workflow"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/backup/restore"
	"github.com/agentmbx/agentmbx/relay/util/display"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/util/input"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
	"github.com/agentmbx/agentmbx/tui/internal/kit"
	"github.com/agentmbx/agentmbx/tui/internal/widget"
)

func restoreAction() kit.Action[backupRow] {
	return kit.Action[backupRow]{
		Key: widget.Bind("restore", "R"), Applies: backupRow.IsRestorable,
		WhyNot: func(r backupRow) string {
			if !r.isBackup() {
				return replacedKinds[r.replacedKind].note
			}
			if r.IsOnAnotherReplica() {
				return r.Problem() + ": restore it there"
			}
			return "only a verified backup of this relay can be restored"
		},
		Dialog: firstRestoreDialog,
	}
}

func firstRestoreDialog(e kit.Env, rows []backupRow) kit.Dialog {
	return beginRestore(e, rows[0].preferred(describe.PlaceLocal), rows[0].needsIdentity(e))
}

// beginRestore asks for an identity if the relay lacks one, and otherwise makes the plan.
func beginRestore(e kit.Env, b backup.Entry, needsIdentity bool) kit.Dialog {
	if setup := e.Status.Setup; needsIdentity && setup != nil && setup.RestoresByRestart && !setup.AgeIdentity {
		return identityDialog(e, b)
	}
	return restoreDialog(e, b, "")
}

func backupTitle(b backup.Entry) string {
	if b.Path == restore.Latest {
		return "the latest backup"
	}
	return filepath.Base(b.Path)
}

func isStoreDamaged(st admin.Status) bool {
	return slices.ContainsFunc(st.Conditions, func(c admin.Condition) bool { return c.ID == health.StoreDamaged.ID })
}

const identityFileLabel, identityKeyLabel = "identity file", "or paste the key"

// identityDialog asks for an age identity, and leads to the restore's dialog. It is optional unless b
// itself is encrypted.
func identityDialog(e kit.Env, b backup.Entry) kit.Dialog {
	why := "The backup is encrypted, and the relay has no age identity."
	if !b.Receipt.Encrypted {
		why = "The revocations in the bucket are encrypted, and the relay has no age identity. Without one, they are not merged."
	}
	isSkipped := func(f kit.Form) bool {
		return !b.Receipt.Encrypted && f.Value(identityFileLabel)+f.Value(identityKeyLabel) == ""
	}
	return kit.Dialog{
		Title:  "Check " + backupTitle(b) + "?",
		Lines:  []string{why + " Yours is sent to the relay, which neither stores nor logs it. You confirm the restore in the next step."},
		Fields: []kit.Field{{Label: identityFileLabel, Hint: "on this machine"}, {Label: identityKeyLabel, Hint: "AGE-SECRET-KEY-1…", Secret: true}},
		Validate: func(f kit.Form) error {
			if !isSkipped(f) && (f.Value(identityFileLabel) == "") == (f.Value(identityKeyLabel) == "") {
				return errors.New("enter either the file or the key")
			}
			return nil
		},
		Apply: func(_ context.Context, _ admin.Action, f kit.Form) (kit.Result, error) {
			if isSkipped(f) {
				return kit.Result{Next: new(restoreDialog(e, b, ""))}, nil
			}
			identity, err := readIdentity(f)
			if err != nil {
				return kit.Result{}, err
			}
			return kit.Result{Next: new(restoreDialog(e, b, identity))}, nil
		},
	}
}

const maxIdentityBytes = 32 << 10

func readIdentity(f kit.Form) (string, error) {
	source, text := "the pasted text", []byte(f.Value(identityKeyLabel))
	if len(text) == 0 {
		var err error
		if source, err = input.Path(f.Value(identityFileLabel)); err == nil {
			text, err = safefile.Read(source, maxIdentityBytes)
		}
		if err != nil {
			return "", fmt.Errorf("read the age identity: %w", err)
		}
	}
	_, err := backup.ParseIdentities(source, text)
	return backup.IdentityText(text), err
}

// restoreFlow is one restore of a running relay, from its plan to its outcome.
type restoreFlow struct {
	kit.Env
	action   admin.RestoreAction
	task     *kit.Task
	planned  workflow.PlannedRestore
	keepPlan func() bool // stops the plan from being cancelled with the dialog
}

// restoreDialog has the relay check a backup, shows the plan, and restores once it is confirmed.
func restoreDialog(e kit.Env, b backup.Entry, identity string) kit.Dialog {
	r := &restoreFlow{Env: e, action: admin.RestoreAction{Action: admin.Action{Actor: e.Actor}, Name: b.Path, Identity: identity}, task: kit.NewTask("restoring")}
	word := "restore"
	if isNamed := e.ContextFlag != "" || e.RelayLabel != e.RelayName; isNamed { // a folder or a tunnel's address tells no two relays apart
		word = typeable(e.RelayLabel, word)
	}
	return kit.Dialog{
		Title: "Restore " + backupTitle(b), Reason: kit.OptionalReason, Task: r.task, Plan: r.plan, Summary: r.planSummary, Apply: r.apply,
		Caution: "The relay restarts, even if you quit.", ConfirmWord: word,
	}
}

// plan has the relay make the plan. It returns no lines, because planSummary describes it.
func (r *restoreFlow) plan(ctx context.Context) ([]string, error) {
	r.task.Report("starting", 0, 0)
	st, err := r.Service.Status(ctx)
	if err != nil {
		return nil, err
	}
	if st.Setup == nil || !st.Setup.RestoresByRestart {
		return nil, errors.New("this relay cannot restore while it runs: on the backup's row, t shows the steps")
	}
	r.action.Force = isStoreDamaged(st)
	r.planned, err = workflow.PlanRestore(ctx, r.Service, r.action, r.task.Report)
	if errors.Is(err, errkind.ErrUnhealthy) {
		err = fmt.Errorf("the backup failed a check: %w", err)
	}
	if err != nil {
		return nil, err
	}
	r.keepPlan = context.AfterFunc(ctx, func() { r.planned.Cancel(ctx) })
	return nil, nil
}

func (r *restoreFlow) planSummary() describe.Summary {
	s := describe.RestorePlanSummary(r.planned.Receipt, r.RelayLabel, false)
	if r.action.Force {
		forced := alarmIf(true, "", "the store is damaged, so this restore is forced: revocations that cannot be read from it or from a bucket are lost")
		s.Warnings = slices.Insert(s.Warnings, 0, forced)
	}
	return s
}

func (r *restoreFlow) apply(ctx context.Context, a admin.Action, _ kit.Form) (kit.Result, error) {
	r.keepPlan()
	r.task.Report("asking the relay to restart", 0, 0)
	receipt, err := r.planned.Confirm(ctx, a)
	if err == nil {
		return r.result(receipt), nil
	}
	title, text := "The restore failed", strings.ReplaceAll(err.Error(), "\n", "; ")
	if errors.Is(err, workflow.ErrRestoreUnknown) {
		title = "The outcome of the restore is unknown"
	}
	// The error is not wrapped: if the last poll was unsent, it would read as "nothing was changed".
	return kit.Result{Text: title, Facts: describe.Facts{alarmIf(true, "error", text)}}, errors.New(text)
}

// result describes a restore that has happened. Its value is the command that undoes it.
func (r *restoreFlow) result(receipt restore.Receipt) kit.Result {
	result := kit.Result{Text: "✓ restored", Summary: new(describe.RestoredSummary(receipt, r.RelayLabel))}
	if n := len(receipt.Warnings); n > 0 {
		result.Text = "! restored, with " + display.Plural(n, "warning")
	}
	result.Text += ": the relay is serving again"
	if receipt.Undo == "" {
		return result
	}
	result.Lines = []string{"", "To go back, press R on the newest replaced store in Backups, or run:"}
	// The relay's own command may not work from here.
	result.Value = r.Suggest(describe.RestartCommand(receipt.Rollback, relayFlags(r.Env)))
	if lacksToken(r.Env, result.Value) {
		result.Value += " --token-file TOKEN_FILE"
	}
	if r.action.Identity != "" { // a rollback copy needs it too, for the revocations in the bucket
		result.Value += " --identity IDENTITY_FILE"
	}
	return result
}

// relayFlags returns the flags that select this relay in a command.
func relayFlags(e kit.Env) string {
	if e.StoreDir != "" {
		return "--store-dir " + input.ShellQuote(e.StoreDir)
	}
	return cmp.Or(e.ContextFlag, "--url "+input.ShellQuote(e.RelayName))
}

// lacksToken reports whether the operator must add a token to a command that has [relayFlags].
func lacksToken(e kit.Env, command string) bool {
	return e.StoreDir+e.ContextFlag == "" && !strings.Contains(command, " --token-file ")
}

// howToRestore is describe.HowToRestore for a listed backup. command is "" if there is none.
func howToRestore(e kit.Env, b backup.Entry) (command, step string) {
	m := b.Receipt
	m.File = b.Path
	if e.StoreDir != "" || m.Restore == "" { // for a remote relay, only the manifest knows the store's folder
		m.Restore = backup.RestoreCommand(b.Path, cmp.Or(e.StoreDir, "DIR"), m.Encrypted)
	}
	command, step = describe.HowToRestore(e.Status, m, relayFlags(e))
	return e.Suggest(command), step
}

// restoreSteps draws how to restore b from a shell.
func restoreSteps(e kit.Env, b backup.Entry) []string {
	command, step := howToRestore(e, b)
	if command == "" {
		return widget.Wrap("To restore, "+step, e.Width, 4)
	}
	heading := "To restore, " + cmp.Or(step, "run this while the relay is running") + ":"
	if step == "" && !e.ReadOnly {
		heading = "To restore, press R, or run this while the relay is running:"
	}
	lines := kit.Map(widget.Wrap(heading, e.Width, 3), e.Theme.Strong)
	for _, l := range widget.Wrap(command, max(1, e.Width-4), 20) {
		lines = append(lines, "    "+e.Theme.Chart(l))
	}
	advice := "Revocations and readable queued mail are preserved."
	switch {
	case step == "" && lacksToken(e, command):
		advice = "Add your --token-file. It shows the plan and asks. " + advice
	case step == "":
		advice = "It shows the plan and asks. " + advice
	case e.Status.Setup != nil && e.Status.Setup.Railway: // the command is Railway's
	case e.StoreDir == "":
		advice = "Run it on the relay's machine. Add --dry-run to preview it. Then start the relay. " + advice
	default:
		advice = "Add --dry-run to preview it. Then start the relay. " + advice
	}
	return append(lines, kit.Map(widget.Wrap(advice, e.Width, 4), e.Theme.Faint)...)
}
