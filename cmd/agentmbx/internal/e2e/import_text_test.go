package e2e

import (
	"fmt"
	"path/filepath"
	"testing"

	"github.com/agentmbx/agentmbx/relay/wire"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

func TestImportAndBackupKeepLoneSurrogates(t *testing.T) {
	t.Parallel()
	var v struct{ Envelope string }
	wiretest.LoadVector(t, "surrogates.json", &v)
	doc := []byte(v.Envelope)
	from := tsRelay(t,
		fmt.Sprintf("UPDATE dedup SET wire_hash = '%s' WHERE item_id IN (SELECT item_id FROM items WHERE kind = 'envelope')", wire.HashHex(doc)),
		fmt.Sprintf("UPDATE items SET wire = x'%x', bytes = %d, wire_hash = '%s' WHERE kind = 'envelope'", doc, len(doc), wire.HashHex(doc)))
	dir, backup := filepath.Join(t.TempDir(), "data"), filepath.Join(t.TempDir(), "backup.db")
	for _, args := range [][]string{
		{"relay", "import", filepath.Join(from, "relay.db")},
		{"relay", "backup", backup},
		{"relay", "verify", backup},
		{"relay", "drill", backup},
	} {
		runProgram(t, nil, append(args, "--store-dir", dir)...).want(t, 0, "")
	}
	page, status, err := tsClient(t, "home", "home").pull(serve(t, dir).url, 0, "")
	if err != nil || len(page.Items) == 0 || page.Items[0].Wire != wire.EncodeBase64(doc) {
		t.Errorf("pull: got %d, %+v, %v; want the imported bytes", status, page.Items, err)
	}
}
