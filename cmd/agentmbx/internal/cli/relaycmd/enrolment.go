package relaycmd

import (
	"fmt"
	"io"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay"
)

// PrintEnrolment writes a table row for a relay that requires approval.
func PrintEnrolment(w io.Writer, st *admin.Status) {
	switch {
	case st.Pending > 0:
		fmt.Fprintf(w, "approval\t%d waiting: see agentmbx relay admin enrolments pending\n", st.Pending)
	case st.Enrolment == relay.EnrolByApproval:
		fmt.Fprintln(w, "approval\trequired; no host is waiting")
	}
}
