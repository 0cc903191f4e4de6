// Package relay implements the rules of an AgentMBX relay: enrolment, push, pull,
// ack, key rotation, quotas, expiry and admin actions. It contains no HTTP and no
// SQL. Package relay/server provides the transport, and a [store.Store] holds the data.
//
// [New] returns a running relay. [Detached] returns one for admin commands on a store
// that is not being served. [Relay] has what hosts reach, and [Control] adds what only the
// operator does.
//
// A method that writes returns success only after its commit. A refused request
// returns an [*Error] with a stable code. If the result of a commit is unknown, the
// code is UNKNOWN_OUTCOME; the host then sends the request again, and the relay
// recognises any duplicate.
//
// # Files
//
// The files are named by subject. The larger subjects share a prefix:
//
//	mail_       the life of an item: push, pull, ack, holds and expiry
//	host_       who a host is: signed requests, enrolment, keys, names and pairing
//	admission_  who may enrol: authorities, approvals and invites
//	access_     taking access away, and keeping it away after a restore
//	quota       limits on queued mail
//	admin_      what all admin actions share, and admin tokens
//	relay_      the relay's own key, URL and public description
//	replica     sharing a store
//
// A subject's state in memory has a type of its own, which [Relay] lists. Other files call that
// type's methods, and do not use its fields.
//
// # A host's states
//
// A key is in one state, which follows from its enrolment and its policies. The kinds of policy
// are listed in relay/store/state.
//
//	state      stored as                   next state, and the cause
//	unknown    nothing                     enrolled: the authority or an invite admits it
//	                                       pending: it asks, and needs approval
//	                                       approved, rejected: the operator decides in advance
//	pending    the pending list            approved, rejected: the operator; enrolled: an invite
//	                                       unknown: it stops asking
//	approved   "admission"                 enrolled: it asks; rejected, revoked: the operator
//	rejected   "admission"                 approved: the operator
//	enrolled   a live enrolment            left: [Relay.Leave]
//	                                       forgotten: [Control.ForgetHosts], or the sweep
//	                                       revoked: the operator, a purge, a replacement, or a
//	                                       rotation, which passes the state to the new key
//	left       "left" and "forgotten";     enrolled: it returns; rejected: the operator
//	           keeps approval and quota    forgotten, revoked: as if enrolled, but never replaced
//	                                       unknown: pruned, unless something still refers to it
//	forgotten  "forgotten"                 as if unknown; revoked: the operator, a purge
//	                                       unknown: pruned, if its removal was routine
//	revoked    an ended enrolment          none
//
// These terms apply in addition to the state:
//
//	blocked    the operator's denial, or account block, refuses it until that ends or is lifted
//	denied     the issuer's denial refuses it; until it enrols again, a new host with its name
//	           and account replaces it
//	displaced  denied, and another host has taken its slot in the account's limit of hosts
//	routine    it left, or had no approval when the sweep forgot it; only such a host is pruned
//	heir       it uses a sign-in that a left or forgotten host had, and is revoked or denied with that host
//
// # Signed requests
//
// The transport calls [Relay.Candidates] with a request's headers, reads the body, and
// calls [Relay.Verify] to get the [Caller]. The enrolment, the deny list and the session
// end are read from one snapshot, and cached only until the store's hosts change, so a
// revocation or denial applies to the next request.
//
// This package does not parse account tokens. An [EnrolmentAuthority] returns a
// [Grant], which is stored in the enrolment. A session is only the end time in that
// enrolment, and a relay without an [Issuer] ignores it. Operators' blocks and the
// issuer's denials share one deny list.
//
// A long poll reads its queue, then waits until a commit wakes it; see
// [Poll]. It runs no queries while it waits. [Limits] caps the number of long polls,
// open challenges and rate-limit keys.
//
// # Admin actions
//
// A method that takes an [Action] is an admin action. It runs in one transaction
// together with its entry in the relay log. A dry run is the same transaction, rolled
// back. Decisions such as quotas and approvals are stored as [store.Policy] values,
// which every restore merges.
//
// A purge blocks an account, revokes and marks its keys, and then removes their data
// in batches; see [Control.StartPurge]. A restore marks the keys again and removes the
// mail they sent, so the same steps clean a restored store.
//
// An [Observer] sees each change inside its transaction. Alerts and evidence are
// written that way.
//
// # State kept in memory
//
// Rejections, refusals, statistics, last-seen times and pending hosts are kept in
// memory and saved at a bounded rate, so that a flood of rejected requests adds few
// writes. A crash loses about 30 seconds of them, or up to an hour of last-seen
// times. [Activity] and [Counts] are never saved. Package relay/internal/telemetry
// implements all of these except the pending hosts.
//
// # Replicas
//
// Several relays may share a store on PostgreSQL. Challenges are then derived, and each commit
// wakes the long polls of all replicas. Each replica keeps only its additions to the
// state above, and [Control.WriteHeartbeat] merges them into the store. Heartbeats and expiry use
// the database's clock. Rate limits, long-poll limits and [Counts] are per replica.
package relay
