package alert_test

import (
	"os"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/admin/alert"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// docs/operate/alerts.md lists every kind of alert with its description from Kinds.
func TestDocumentedKinds(t *testing.T) {
	t.Parallel()
	b, err := os.ReadFile("../../docs/operate/alerts.md")
	testkit.NoError(t, err)
	for _, k := range alert.Kinds {
		row := "| `" + k.Name + "`"
		if k.Urgent {
			row += " (urgent)"
		}
		if row += " | " + k.Tells; !strings.Contains(string(b), row) {
			t.Errorf("docs/operate/alerts.md: got no row %q; want one for each kind", row)
		}
	}
}
