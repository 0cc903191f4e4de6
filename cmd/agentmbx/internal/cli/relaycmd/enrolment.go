package relaycmd

import (
	"fmt"
	"io"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/display"
)

// PrintEnrolment writes the table rows of a private relay.
func PrintEnrolment(w io.Writer, st *admin.Status) {
	switch {
	case st.Pending > 0:
		fmt.Fprintf(w, "approval\t%d waiting: see agentmbx relay admin hosts pending\n", st.Pending)
	case st.Enrolment == relay.EnrolByApproval:
		fmt.Fprintln(w, "approval\trequired; no host is waiting")
	}
	for _, c := range st.Conditions {
		if c.ID == "authority-remembered" || c.ID == "enrolment-review" {
			fmt.Fprintf(w, "notice\t%s\n", display.Line(c.Text))
		}
	}
}
