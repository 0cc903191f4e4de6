package admin

import (
	"context"

	"github.com/agentmbx/agentmbx/admin/jobs"
	"github.com/agentmbx/agentmbx/backup"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/evidence"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Service is the part of [API] that every implementation must have. It gains no methods.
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
	// Log returns relay log entries, newest first. It stops early once their contents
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
