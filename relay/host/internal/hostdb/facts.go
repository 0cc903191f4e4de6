package hostdb

import "strings"

// This file declares every kind of row in the table facts. Names and values are stored formats;
// a Go type stands for its JSON. Rows of other kinds, which a newer release wrote, are left alone.
//
// A restore replaces host.db, so every row goes back to its value in the copy. A constant's comment
// says what corrects that, if anything does. No fact is in a relay's backup, so neither --redact
// nor the purge of an account changes one. A host purges rows by removing a peer or pruning mail.

// factKinds lists every kind. SetFact refuses any other name.
var factKinds = []factKind{
	{groupsFact, "0.9.0", notPurged, isDamage},
	{originFact + "*", "0.9.0", withPeer, restricts},
	{excludedFact + "*", "0.9.0", notPurged, restricts},
	{formerPeerFact + "*", "0.9.0", notPurged, restricts},
	{revokedFact + "*", "0.8.0", withPeer, restricts},
	{pausedFact + "*", "0.13.0", notPurged, restricts},
	{resumedFact + "*", "0.13.0", notPurged, unchecked},
	{departedFact + "*", "0.13.0", notPurged, unchecked},
	{unpairedKeyFact + "*", "0.13.0", notPurged, unchecked},
	{appliedRemovalsFact, "0.10.0", notPurged, restricts},
	{usedLinkFact + "*", "0.9.0", notPurged, restricts},
	{pairingsFact, "0.8.0", notPurged, isDamage},
	{pairingsWithTermsFact, "0.9.0", notPurged, isDamage},
	{jobLinksFact, "0.13.0", notPurged, isDamage},

	{mailPrefix + "*" + withheldFact, "0.10.0", withMessage, restricts},
	{mailPrefix + "*" + leaseFact + "*", "0.9.0", withMessage, isDamage},
	{mailPrefix + "*" + awaitedFact + "*", "0.9.0", withMessage, isDamage},
	{mailPrefix + "*" + answerFact + "*", "0.9.0", withMessage, isDamage},
	{mailPrefix + "*" + stopsFact + "*", "0.11.0", withMessage, isDamage},
	{mailPrefix + "*" + replacedFact + "*", "0.12.0", withMessage, unchecked},

	{RelayFact, "0.7.0", notPurged, unchecked},
	{causeFact + "*", "0.8.0", notPurged, unchecked},
	{issuerFact + "*", "0.10.0", notPurged, unchecked},
	{relayStartFact, "0.11.0", notPurged, unchecked},
	{relayOutageFact, "0.12.0", notPurged, unchecked},
	{SenderListFact, "0.11.0", notPurged, unchecked},
	{moveFact, "0.8.0", notPurged, isDamage},
	{NewestMoveFact + "*", "0.8.0", notPurged, unchecked},
	{leftFact, "0.10.0", notPurged, isDamage},
	{fetchedFact, "0.8.0", notPurged, isDamage},
	{lostKeyFact + "*", "0.9.0", notPurged, isDamage},
	{receiptSeqFact, "0.6.0", notPurged, unchecked},
	{LANAddrFact, "0.6.0", notPurged, unchecked},

	{queryFact + "*", "0.11.0", notPurged, restricts},
	{keptQueryFact + "*", "0.11.0", notPurged, restricts},
	{listingOffFact, "0.11.0", notPurged, restricts},

	{discardedFact + "*", "0.8.0", notPurged, unchecked},
	{newlyRevokedFact + "*", "0.9.0", notPurged, unchecked},
	{linkEventsFact, "0.9.0", notPurged, isDamage},
	{RefusedNameFact, "0.9.0", notPurged, unchecked},
	{newMailboxFact + "*", "0.8.0", notPurged, unchecked},
	{removedMailboxFact + "*", "0.11.0", notPurged, unchecked},
	{servedMailboxFact + "*", "0.13.0", notPurged, unchecked},
	{groupChangesFact, "0.9.0", notPurged, unchecked},
}

// Facts that decide whom this host trusts.
const (
	// groupsFact is a group.State. An empty one is never stored, and counts as malformed. After a restore,
	// the lists are exchanged again.
	groupsFact = "groups"
	// originFact is followed by a host ID, and is an Origin. If it is malformed, any group that removes
	// the peer removes it here too, and a job has ended. 0.13.0 added "deadline".
	originFact = "origin "
	// excludedFact is followed by a key, and is when the owner removed its host. A malformed one excludes
	// the key from every list. After a restore, the owner must repeat later removals.
	excludedFact = "excluded "
	// formerPeerFact is followed by a host ID, and is a FormerPeer. 0.10.0 added "introducer" and
	// "serial", and 0.11.0 "left_at", by which ForgetOldDepartures deletes it. If it is malformed, the
	// next list withholds the host's mail.
	formerPeerFact = "former peer "
	// revokedFact is followed by a host ID, and is the time of the pairing that a relay has revoked. A
	// malformed one applies to any pairing. After a restore, the next lookup sets it again.
	revokedFact = "revoked "
	// pausedFact is followed by a host ID and the time of its pairing, and is a Pause. With any value, the
	// host is paused. After a restore, the next lookup sets it again. RecordDeparture deletes it.
	pausedFact = "paused "
	// resumedFact is followed by a host ID and the revocation time in a report of its theft, and is empty.
	// After a restore, the owner must resume the host again.
	resumedFact = "resumed "
	// departedFact is followed by a host ID and the time of its former pairing, and is a KnownHost.
	// RecordDeparture deletes it once the host has no open mail. A malformed one is ignored.
	departedFact = "departed "
	// unpairedKeyFact is followed by a host ID and a key of its former pairing, and is when that ended.
	// RememberKeys deletes the oldest. It keeps mail that comes back out of the quarantine, and a job's
	// replayed request from admitting it again.
	unpairedKeyFact = "unpaired key "
	// appliedRemovalsFact is the ID of the last audit entry whose removal needs no more work. If it is
	// malformed, all removals are applied again.
	appliedRemovalsFact = "removals applied"
	// usedLinkFact is followed by a link's digest, and is a message ID. With any value, the link counts as
	// used.
	usedLinkFact = "used link "
	// pairingsFact is the Pairings of plain links.
	pairingsFact = "pairings"
	// pairingsWithTermsFact is the Pairings of group links and replacements, which an older program
	// would treat as plain.
	pairingsWithTermsFact = "pairings with terms"
	// jobLinksFact is the Pairings of job links. After a restore, the owner must repeat a later cancellation.
	jobLinksFact = "job links"
)

// Facts about a message. Their names are mailPrefix, the message's ID and one of the other constants.
const (
	mailPrefix = "mail "
	// withheldFact is empty after a removal. Since 0.13.0, a pause sets it to the suffix of its pausedFact.
	// With any value, workers are not offered the message.
	withheldFact = " withheld"
	// leaseFact is followed by a mailbox, and is its Lease on the message. 0.11.0 added "failures" and "is_delay",
	// and 0.13.0 "worker".
	leaseFact = " lease "
	// awaitedFact is followed by a mailbox, and is its Lease on the replies. 0.10.0 added "client".
	awaitedFact = " awaited "
	// answerFact is followed by a mailbox, and is its newest Answer. 0.10.0 added "is_note".
	answerFact = " answer "
	// stopsFact is followed by a mailbox, and is a counter. When it rises, a worker stops the message's command.
	stopsFact = " stops "
	// replacedFact is followed by a host ID, and is the ID of the newest message that was sent there in place
	// of this expired one. After a restore, the message can be replaced again.
	replacedFact = " replaced "
)

// Facts about relays and this host's keys.
const (
	// RelayFact is the URL that the last round used, or empty.
	RelayFact = "relay"
	// causeFact is followed by a URL, and is that relay's state, a space and a Cause.
	causeFact = "cause "
	// issuerFact is followed by a URL, and is the accounts issuer that this relay last named.
	issuerFact = "issuer "
	// relayStartFact is the ID of the relay's last start, a space and the time when this host first saw it.
	// Only 0.11.0 reads the time.
	relayStartFact = "relay start"
	// relayOutageFact is the time of the last contact with the relay before an outage that has not led to a resend yet.
	relayOutageFact = "relay outage"
	// SenderListFact is the signing key, the hash and the time of the sender list that was published last.
	SenderListFact = "sender list"
	// moveFact is a Move.
	moveFact = "move"
	// NewestMoveFact is followed by a relay's key, and is the time of the newest announcement followed.
	NewestMoveFact = "move_at "
	// leftFact is a Left. After a restore, the owner must leave again.
	leftFact = "left"
	// fetchedFact is a Fetched. A restore shows as a gap in it.
	fetchedFact = "fetched"
	// lostKeyFact is followed by a key, and is a LostKey.
	lostKeyFact = "lost key "
	// receiptSeqFact is the last receipt's number. After a restore, the clock keeps the next one ahead.
	receiptSeqFact = "receipt_seq"
	// LANAddrFact is the address of the daemon's LAN listener.
	LANAddrFact = "lan_addr"
)

// Facts for requests between hosts.
const (
	// queryFact is followed by a host ID, "request" or "response" and an ID, and is a Query. The daemon
	// deletes it when it expires. A malformed one counts as expired. 0.13.0 added "sent_at".
	queryFact = "query "
	// keptQueryFact is followed by a host ID and an ID, and is an unattended Query that has been sent.
	// Sending any query deletes those that have expired. A malformed one counts as expired.
	keptQueryFact = "kept query "
	// listingOffFact is empty. With any value, this host declines to list its mailboxes. After a restore,
	// the owner must repeat a later change.
	listingOffFact = "listing off"
)

// Facts for alerts, doctor and the daemon.
const (
	// discardedFact is followed by a mailbox, a message ID and a host ID, and is a line of the next alert.
	discardedFact = "discarded "
	// newlyRevokedFact is followed by a host ID, and holds that ID until the owner is alerted.
	newlyRevokedFact = "newly revoked "
	// linkEventsFact is a LinkEvents. 0.11.0 added "last" and "serial".
	linkEventsFact = "link events"
	// RefusedNameFact is the name under which a link was refused as taken, until one is accepted.
	RefusedNameFact = "refused name"
	// newMailboxFact is followed by a mailbox that only arriving mail has used, and is empty.
	newMailboxFact = "new mailbox "
	// removedMailboxFact is followed by a mailbox that a local user has removed, and is empty. It has no
	// effect once a local user has created that mailbox again.
	removedMailboxFact = "removed mailbox "
	// servedMailboxFact is followed by a mailbox that has had a worker, and is when the mailbox was created. It
	// has no effect on a later mailbox of that name. After a restore, a worker's next start or task sets it again.
	servedMailboxFact = "served mailbox "
	// groupChangesFact is a counter, which is cheaper to watch than groupsFact.
	groupChangesFact = "group changes"
)

type factKind struct {
	pattern   string // of its names, in which * is any text
	since     string // the first release that wrote it
	purged    purgeRule
	malformed malformedRule
}

type purgeRule int

const (
	notPurged   purgeRule = iota
	withPeer              // DeletePeer deletes it
	withMessage           // pruning the message deletes it
)

type malformedRule int

const (
	unchecked malformedRule = iota // text is used as it is, and a bad number counts as 0
	isDamage                       // loading it returns ErrDamagedDB
	restricts                      // it counts as the most restrictive value, and the host keeps working
)

func (k factKind) matches(name string) bool {
	prefix, rest, hasMany := strings.Cut(k.pattern, "*")
	if !hasMany {
		return name == k.pattern
	}
	return strings.HasPrefix(name, prefix) && strings.Contains(name, strings.TrimSuffix(rest, "*"))
}
