package daemon

import "context"

const leftOpenProblem = "any host may now enrol: MBX_RELAY_AUTHORITY is not set, but the store has approvals or invites; " +
	"set it to approval, restart and review agentmbx relay admin enrolments, or set it to host-key to confirm that the relay is open"

// checkLeftOpen warns if a private relay seems to have lost its authority. The store does
// not record that setting, and a backup does not contain variables.
func (x *liveRelay) checkLeftOpen(ctx context.Context) {
	if x.reader.AuthorityIsSet() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, recordTimeout)
	defer cancel()
	switch private, err := x.relay.HasApprovals(ctx); {
	case err != nil:
		x.log.Warn("cannot check whether the relay required approval before; any host may enrol unless you set MBX_RELAY_AUTHORITY=approval", "err", err)
	case private:
		x.leftOpen.Store(true)
		x.log.Warn(leftOpenProblem)
	}
}

// enrolmentProblem implements admin.Options.EnrolmentProblem.
func (x *liveRelay) enrolmentProblem() string {
	if x.leftOpen.Load() {
		return leftOpenProblem
	}
	return ""
}
