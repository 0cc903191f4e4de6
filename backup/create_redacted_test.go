package backup

import (
	"bytes"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/backup/internal/backuptest"
	"github.com/agentmbx/agentmbx/relay/store"
)

// A backup contains only the alert deliveries that need the operator's attention, with no
// trace of the others. A redacted backup contains none, is marked as redacted and still
// verifies.
func TestCreateRedacted(t *testing.T) {
	t.Parallel()
	s := backuptest.FilledStore(t, t.TempDir())
	backuptest.AddAlerts(t, s)
	f := folderOf(t, s)
	redacting := *f
	redacting.Redact = true
	for _, c := range []struct {
		folder *Folder
		want   string
	}{
		{f, "sending failed needs-review"},
		{&redacting, ""},
	} {
		r := takeBackup(t, c.folder, s)
		if was, err := ReadManifest(r.File); err != nil || was.Redacted != c.folder.Redact || r.Redacted != c.folder.Redact {
			t.Errorf("redact %v: got the receipt %+v, %v; want it to say so", c.folder.Redact, was, err)
		}
		rep, err := Verify(t.Context(), r.File, VerifyOptions{Key: backuptest.RelayKey})
		if err != nil || !rep.Good || rep.Rows["deliveries"] != int64(len(strings.Fields(c.want))) || rep.Rows["alerts"] != 0 {
			t.Errorf("redact %v: got %s, %v, %d deliveries and %d alerts; want a good backup with %q", c.folder.Redact, rep.Fault(), err,
				rep.Rows["deliveries"], rep.Rows["alerts"], c.want)
		}
		b, found := backuptest.ReadFile(t, r.File), []string{}
		for _, state := range append([]string{"new"}, store.DeliveryStates...) {
			if bytes.Contains(b, []byte("the text of a "+state+" one")) {
				found = append(found, state)
			}
		}
		if got := strings.Join(found, " "); got != c.want {
			t.Errorf("redact %v: got the texts of %q in its bytes; want %q", c.folder.Redact, got, c.want)
		}
	}
}
