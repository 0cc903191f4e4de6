package host

import (
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
)

func TestAuditReplacesBidiControls(t *testing.T) {
	d := must(hostdb.Open(t.Context(), t.TempDir(), true, time.Now))
	defer d.Close()
	noError(t, d.Write(t.Context(), func(t *tx) error { return hostdb.Audit(t, "test", "a\u202eb\u2066c") }))
	var detail string
	noError(t, d.File.QueryRow("SELECT detail FROM audit").Scan(&detail))
	same(t, "detail", detail, "a?b?c")
}
