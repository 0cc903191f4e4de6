package state

// PolicyKinds lists every kind of policy. Forgetting, pruning and purging take their rules from it,
// and "make lint" compares the last two columns with the code.
var PolicyKinds = []PolicyKind{
	// name, subject, forget, prune, purge, merge, bucket
	{PolicyAdmission, OfHost, Remove, Never, Remove, OwnStep, Refusal},
	{PolicyReview, OfHost, Remove, Never, Remove, LastChange, Harmless},
	{PolicyHostQuota, OfHost, Remove, Never, Remove, LastChange, Harmless},
	{PolicyWatch, OfHost, Remove, Never, Remove, LastChange, Harmless},
	{PolicyDenialHistory, OfHost, Remove, Never, Remove, LastChange, Harmless},
	{PolicyDisplaced, OfHost, Remove, Never, Remove, LastChange, Harmless},
	{PolicyWithheldSender, OfHost, Remove, Never, Remove, OwnStep, Harmless},
	{PolicyStolen, OfHost, Keep, Never, Remove, LastChange, Harmless},
	{PolicyLeft, OfHost, Remove, WithDeparture, Remove, LastChange, Harmless},
	{PolicyForgotten, OfHost, Keep, WithDeparture, Remove, OwnStep, Restriction},
	{PolicySignIns, OfHost, Keep, WithDeparture, Remove, OwnStep, Harmless},

	{PolicyAccount, OfAccount, Keep, Never, Keep, LastChange, Restriction},
	{PolicyAccountQuota, OfAccount, Keep, Never, Remove, LastChange, Harmless},
	{PolicyPurging, OfAccount, Keep, Never, Remove, LastChange, Harmless},

	{PolicyAuthority, OfRelay, Keep, Never, Keep, LastChange, Refusal},
	{PolicyEvidence, OfRelay, Keep, Never, Keep, LastChange, Harmless},
	{PolicyMaintenance, OfRelay, Keep, Never, Keep, LastChange, Harmless},
	{PolicyMove, OfRelay, Keep, Never, Keep, LastChange, Harmless},

	{PolicyAdminToken, OfOther, Keep, Never, Keep, OwnStep, Harmless},
	{PolicyTokenRevoked, OfOther, Keep, Never, Keep, OwnStep, Refusal},
	{PolicyDenialLift, OfOther, Keep, Never, Keep, LastChange, Harmless},
	{PolicyInvite, OfOther, Keep, Never, Keep, OwnStep, Restriction},
	{PolicyWithheld, OfOther, Keep, ByAge, Keep, OwnStep, Refusal},
}

// Policies about a host.
const (
	// PolicyAdmission is a relay.admission: an approval or a rejection. Only a rejection is a Refusal. A
	// merge removes the enrolment of a rejected key, and an approval from before its host was forgotten.
	PolicyAdmission = "admission"
	// PolicyReview is a relay.admission that marks a host as unreviewed.
	PolicyReview = "review"
	// PolicyHostQuota is a relay.Quota.
	PolicyHostQuota = "host-quota"
	// PolicyWatch is a relay.storedWatch. Leaving and revoking remove it too.
	PolicyWatch = "watch"
	// PolicyDenialHistory is a relay.denialHistory.
	PolicyDenialHistory = "denial-history"
	// PolicyDisplaced is an empty object. It marks a denied host whose slot another host has taken. Its
	// return or replacement needs a free slot, or an account could outgrow its limit by denying and
	// replacing hosts.
	PolicyDisplaced = "displaced"
	// PolicyWithheldSender is true. A merge sets it if the store has lost a withheld item of the host,
	// whose pushes must then be compared with PolicyWithheld.
	PolicyWithheldSender = "withheld-sender"
	// PolicyStolen is true. It marks a host that was revoked as stolen, so that its peers pause it.
	// Its mail is also held if the store lacked it then, and merges it from the bucket later.
	PolicyStolen = "stolen"
	// PolicyLeft is a relay.departedHost: the last enrolment of a host that has left. Its key also has a PolicyForgotten.
	PolicyLeft = "left"
	// PolicyForgotten is a relay.forgottenHost, which leaving and forgetting write. It lasts until the key
	// enrols again. A merge removes the key's live enrolment. A routine removal is a Restriction only in an account.
	PolicyForgotten = "forgotten"
	// PolicySignIns is a list of SignIn, newest first. It outlasts forgetting, because a denial or
	// revocation of the key must still apply to them. A merge derives the SignInHosts rows from it.
	PolicySignIns = "sign-ins"
)

// Policies about an account.
const (
	// PolicyAccount is a relay.AccountState: its block and its purge.
	PolicyAccount = "account"
	// PolicyAccountQuota is a relay.customQuota.
	PolicyAccountQuota = "account-quota"
	// PolicyPurging is an empty object. It exists from the start of a purge to its end.
	PolicyPurging = "purging"
)

// Policies about the relay.
const (
	// PolicyAuthority is a relay.StoredAuthority: who may enrol. Only a private one is a Refusal.
	PolicyAuthority = "authority"
	// PolicyEvidence is an embedded.Setting. The boolean "on" in its JSON says whether events are recorded.
	PolicyEvidence = "evidence"
	// PolicyMaintenance is a relay.Maintenance.
	PolicyMaintenance = "maintenance"
	// PolicyMove announces the relay's new URL; see relay.Move.
	PolicyMove = "move"
)

// Policies with other subjects.
const (
	// PolicyAdminToken is a relay.TokenGrant, whose subject contains the token's hash. A restore revokes
	// a token that only the backup or a damaged store has.
	PolicyAdminToken = "admin-token"
	// PolicyTokenRevoked is a store.TokenRevocation with its token's subject. A restore writes one for
	// each token that it revokes. It is never changed or removed, so no merge can undo a revocation,
	// whatever the clocks said.
	PolicyTokenRevoked = "admin-token-revoked"
	// PolicyDenialLift is a relay.denialLift, whose subject is a digest of the denied host and client.
	PolicyDenialLift = "denial-lift"
	// PolicyInvite is a store.Invite, whose subject is its ID. A merge closes an open one unless the replaced
	// store is intact, or it is for several uses and a recovery that is not degraded finds it in the bucket.
	// Only a use or revocation of an invite that is open here is a Restriction.
	// 0.13.0 added "jobs".
	PolicyInvite = "invite"
	// PolicyWithheld is a list of store.WithheldCopy, whose subject names an item. If the item has many
	// copies, the further ones have subjects that also name their target. A merge holds the queued copies again.
	PolicyWithheld = "withheld"
)
