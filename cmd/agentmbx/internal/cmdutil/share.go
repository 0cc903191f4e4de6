package cmdutil

import (
	"fmt"

	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

// WarnOfShare warns on e.Err if dir, which setting selects, is on a network share.
func WarnOfShare(e Streams, dir, setting string) {
	if problem, fix := safefile.ShareWarning(dir, setting); problem != "" {
		fmt.Fprintf(e.Err, "warning: %s: %s\n", Printable(problem), fix)
	}
}
