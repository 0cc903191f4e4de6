package host

import (
	"testing"
	"time"
)

func TestAuditReplacesBidiControls(t *testing.T) {
	d := must(openDB(t.Context(), t.TempDir(), true, time.Now))
	defer d.close()
	noError(t, d.write(t.Context(), func(t *tx) error { return audit(t, "test", "a\u202eb\u2066c") }))
	var detail string
	noError(t, d.pool.QueryRow("SELECT detail FROM audit").Scan(&detail))
	same(t, "detail", detail, "a?b?c")
}
