package host

import (
	"github.com/agentmbx/agentmbx/relay/host/account"
	"github.com/agentmbx/agentmbx/relay/host/homefile"
	"github.com/agentmbx/agentmbx/relay/internal/claim"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
	"github.com/agentmbx/agentmbx/relay/wire"
)

var hostRules = []errkind.Rule{
	{Kind: errkind.ErrRefused, Matches: errkind.HasType[*KeyMismatchError]},
	{Kind: errkind.ErrNotFound, Matches: errkind.IsAnyOf(ErrNoHome, account.ErrNoRecord, ErrNoPeer, errNotPaused, errNoRelay, ErrNoMessage, ErrNotQuarantined)},
	{Kind: errkind.ErrNotFound, Matches: errkind.IsAnyOf(ErrNoMailbox, errNoLink)},
	{Kind: errkind.ErrTimeout, Matches: errkind.IsAnyOf(ErrNoResponse)},
	{Kind: errkind.ErrBadRequest, Matches: errkind.IsAnyOf(ErrAmbiguousID, errBadLease, errBadLinkUses, errBadJobs)},
	{Kind: errkind.ErrBadRequest, Matches: errkind.IsAnyOf(ErrBadMail, ErrBadName, ErrBadRelayKey, ErrBadTokenLife, errBadLinkLife, wire.ErrBadToken)},
	{Kind: errkind.ErrRefused, Matches: errkind.IsAnyOf(homefile.ErrUnsafe, ErrExists, ErrDaemonRuns, claim.ErrInUse, ErrForeignDB, ErrNewerDB)},
	{Kind: errkind.ErrRefused, Matches: errkind.IsAnyOf(ErrTaken, ErrPairRefused, ErrUnproven, ErrTooManyOpen, errGroupFull, errNotIntroducer)},
	{Kind: errkind.ErrRefused, Matches: errkind.IsAnyOf(ErrNotEnrolled, ErrLinkRefused, errOtherRelay, errTooManyLinks, ErrDeclined)},
	{Kind: errkind.ErrRefused, Matches: errkind.IsAnyOf(ErrNoMemberList, errNoJobs, errInviteForJobs)},
}

// Classify classifies an error of a host.
func Classify(err error) error { return errkind.Classify(err, hostRules) }
