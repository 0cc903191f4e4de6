package admin

import (
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/admin/internal/errkind"
	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/delivery"
	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Service is the admin API of a relay.
//
// An admin action is one transaction, recorded in the relay log with its actor and
// reason. The cost of a page does not depend on the size of the store. No method
// returns the body of an item.
type Service interface {
	ServiceReader
	ServiceWriter
}

// ServiceReader has the methods of [Service] that change nothing.
type ServiceReader interface {
	// Status returns the relay's health, counters and job states.
	Status(ctx context.Context) (Status, error)
	// Overview returns the status with recent traffic and the largest and oldest
	// queues.
	Overview(ctx context.Context) (Overview, error)
	// Log returns relay log entries, newest first. It stops early once their receipts
	// exceed MaxLogBytes, so only an empty result marks the end. See LogPage.
	Log(ctx context.Context, f LogFilter) ([]LogEntry, error)

	// Queues lists queues and their usage.
	Queues(ctx context.Context, f QueueFilter) (Page[Queue], error)
	// Shares lists one queue's usage by sender.
	Shares(ctx context.Context, f ShareFilter) (Page[Share], error)
	// Items lists queued items.
	Items(ctx context.Context, f ItemFilter) (Page[Item], error)
	// Item returns a queued or held item by target and seq. ref.ID is optional.
	Item(ctx context.Context, ref relay.ItemRef) (Item, error)
	// Enrolments lists hosts.
	Enrolments(ctx context.Context, f EnrolmentFilter) (Page[Enrolment], error)
	// Enrolment returns the enrolment of a key, live or revoked. That of a former key
	// names the current one in RotatedTo.
	Enrolment(ctx context.Context, key wire.PublicKey) (Enrolment, error)
	// Resolve returns up to MaxResolved hosts that have or had text as their key,
	// fingerprint or name, under their current keys and live hosts first.
	Resolve(ctx context.Context, text string) ([]Enrolment, error)
	// SenderLists lists the published sender lists, without their senders.
	SenderLists(ctx context.Context, p Paging) (Page[SenderList], error)
	// SenderList returns the sender list that a host published.
	SenderList(ctx context.Context, key wire.PublicKey) (SenderList, error)
	// Denials lists the deny list.
	Denials(ctx context.Context, f DenialFilter) (Page[Denial], error)
	// Quarantine lists held items, then refused pushes.
	Quarantine(ctx context.Context, f QuarantineFilter) (Page[Quarantined], error)
	// Deliveries lists alert deliveries, newest first.
	Deliveries(ctx context.Context, f DeliveryFilter) (Page[Delivery], error)
	// Delivery returns an alert delivery by its ID.
	Delivery(ctx context.Context, id string) (Delivery, error)
	// Evidence lists the events that cannot be projected, newest first.
	Evidence(ctx context.Context, p Paging) (Page[evidence.Row], error)

	// Jobs returns the state of every job.
	Jobs(ctx context.Context) ([]jobs.State, error)
	// Runs lists runs of jobs, newest first.
	Runs(ctx context.Context, f RunFilter) ([]jobs.Run, error)
	// Run returns the current state of a run.
	Run(ctx context.Context, id int64) (jobs.Run, error)

	// Backups lists the backups in the folder, then those in the bucket, each newest
	// first.
	Backups(ctx context.Context) ([]backup.Entry, error)
}

// ServiceWriter has the methods of [Service] that may change the relay.
type ServiceWriter interface {
	// RotateEpoch gives the store a new epoch; see relay.Relay.RotateEpoch.
	RotateEpoch(ctx context.Context, a Action) (epoch string, err error)

	// Hold moves queued items into quarantine. It requires a reason.
	Hold(ctx context.Context, a ItemAction) (ItemResult, error)
	// Release moves held items to the end of their queues.
	Release(ctx context.Context, a ItemAction) (ItemResult, error)
	// Discard removes held items and notifies their senders. It requires a reason.
	Discard(ctx context.Context, a ItemAction) (ItemResult, error)
	// Dismiss removes refused pushes from the quarantine.
	Dismiss(ctx context.Context, a DismissAction) (DismissResult, error)
	// Revoke revokes a host permanently, under all its keys. It requires a reason.
	Revoke(ctx context.Context, a HostAction) (HostResult, error)
	// Block denies a host key, which need not be enrolled. It requires a reason.
	Block(ctx context.Context, a BlockAction) (HostResult, error)
	// Deny denies hosts by fingerprint, client ID or both. It requires a reason.
	Deny(ctx context.Context, a DenyAction) (DenyResult, error)
	// Unblock removes a denial and returns it.
	Unblock(ctx context.Context, a UnblockAction) (Denial, error)
	// ResolveDelivery applies the operator's decision to an alert delivery that failed
	// or may have arrived.
	ResolveDelivery(ctx context.Context, a DeliveryAction) (DeliveryResult, error)
	// TestChannel queues a test alert as an ordinary delivery. It requires a running
	// relay.
	TestChannel(ctx context.Context, a ChannelAction) (DeliveryResult, error)
	// ResolveEvidence requeues or discards an event that cannot be projected.
	ResolveEvidence(ctx context.Context, a EvidenceAction) (EvidenceResult, error)
	// StartJob starts a run and returns without waiting for it.
	StartJob(ctx context.Context, q jobs.Request) (jobs.Run, error)
	// PruneBackups removes the backups that retention does not keep. With dryRun, it
	// only reports them.
	PruneBackups(ctx context.Context, dryRun bool, a Action) ([]backup.Decision, error)
}

// Action is the actor and reason of an admin action. Actor is required and has at most
// 200 bytes; Reason has at most 1000. Each is one line without control characters.
type Action struct {
	Actor  string `json:"actor"`
	Reason string `json:"reason"`
}

// LogFilter selects entries of the relay log.
type LogFilter struct {
	Op     string `json:"op,omitempty"`     // a kind of entry, or "" for all
	Text   string `json:"text,omitempty"`   // part of the op or the receipt's JSON, in any case
	Before int64  `json:"before,omitempty"` // only entries with a lower ID; 0 for all
	Limit  int    `json:"limit,omitempty"`  // 1 to MaxLog

	After int64 `json:"after,omitempty"` // only entries with a higher ID
	// Since and Until select entries written at or after Since and before Until.
	Since time.Time `json:"since,omitzero"`
	Until time.Time `json:"until,omitzero"`

	// Actor is a part of the actor, with or without its prefix: "oncall" or "cli:oncall".
	// "token:oncall" matches only a token that the relay verified.
	Actor string `json:"actor,omitempty"`
	// Host is a current or former name, fingerprint or key. A name selects every host that
	// has had it, and an unknown name is ErrNotFound.
	Host string `json:"host,omitempty"`
}

// RunFilter selects runs of jobs.
type RunFilter struct {
	Job    string `json:"job,omitempty"`    // "" means all
	Before int64  `json:"before,omitempty"` // only runs with a lower ID; 0 for all
	Limit  int    `json:"limit,omitempty"`  // 1 to MaxLog

	Since time.Time `json:"since,omitzero"` // omits the runs that ended earlier
}

// MaxResolved is the maximum number of hosts that [Service.Resolve] returns.
const MaxResolved = 20

// MaxLog is the maximum number of log entries or runs that one call returns.
const MaxLog = 10_000

// LogEntry is an entry in the relay log.
type LogEntry struct {
	ID      int64           `json:"id"`
	At      time.Time       `json:"at"`
	Op      string          `json:"op"`
	Receipt json.RawMessage `json:"receipt"`
}

// Kinds of error that callers can test for with [errors.Is], on a local or a remote
// [Service]. Any other error is an unexpected failure.
var (
	ErrBadRequest = errkind.ErrBadRequest // the arguments are invalid
	ErrRefused    = errkind.ErrRefused    // a safety check or the caller's access forbids the call
	ErrNotFound   = errkind.ErrNotFound   // the host, item or other subject does not exist
	ErrUnhealthy  = errkind.ErrUnhealthy  // a check ran and found a problem
)

// Kind returns the code that represents err in the admin API: BAD_REQUEST, REFUSED,
// NOT_FOUND, UNHEALTHY, or UNAVAILABLE for store.ErrUnavailable, which is worth a retry. It
// returns "" for any other error.
func Kind(err error) string {
	for _, k := range errorKinds {
		if slices.ContainsFunc(k.errs, func(target error) bool { return errors.Is(err, target) }) {
			return k.word
		}
	}
	return ""
}

// OfKind is the inverse of [Kind]. It returns an error with the given text that matches
// the kind that word names.
func OfKind(word, text string) error {
	for _, k := range errorKinds {
		if k.word == word {
			return &kindError{k.errs[0], text}
		}
	}
	return errors.New(text)
}

var errorKinds = []struct {
	word string
	errs []error // the first is the kind's sentinel error
}{
	{"BAD_REQUEST", []error{ErrBadRequest, relay.ErrBadDeed, backup.ErrEncrypted, delivery.ErrVerdict}},
	{"REFUSED", []error{ErrRefused, store.ErrRunning, relay.ErrDetached, backup.ErrExists, backup.ErrRefused, delivery.ErrSending, delivery.ErrResolved}},
	{"NOT_FOUND", []error{ErrNotFound, jobs.ErrNoJob, jobs.ErrNoRun, fs.ErrNotExist, delivery.ErrNoChannel}},
	{"UNHEALTHY", []error{ErrUnhealthy, backup.ErrBad}},
	{"UNAVAILABLE", []error{store.ErrUnavailable}},
}

// kindError is an error that matches kind without adding kind's text to its message.
type kindError struct {
	kind error
	text string
}

func (e *kindError) Error() string { return e.text }
func (e *kindError) Unwrap() error { return e.kind }
