package host

import (
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

func TestAuditReplacesBidiControls(t *testing.T) {
	d := testkit.Must(hostdb.Open(t.Context(), t.TempDir(), true, time.Now))
	defer d.Close()
	testkit.NoError(t, d.Write(t.Context(), func(t *hostdb.Tx) error { return hostdb.Audit(t, "test", "a\u202eb\u2066c") }))
	var detail string
	testkit.NoError(t, d.File.QueryRow("SELECT detail FROM audit").Scan(&detail))
	testkit.Equal(t, "detail", detail, "a?b?c")
}
