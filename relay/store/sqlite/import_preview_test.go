package sqlite

import (
	"path/filepath"
	"testing"
)

func TestPreviewImportNeedsNoTemporaryFolder(t *testing.T) {
	volume := t.TempDir()
	t.Setenv("TMPDIR", filepath.Join(volume, "missing"))
	for _, dir := range []string{volume, filepath.Join(volume, "new")} {
		result, err := PreviewImport(t.Context(), importOptions(t, filepath.Join(fixtureDir, "relay.db"), dir))
		if err != nil || result.Items != 6 {
			t.Errorf("%s: got %+v, %v; want 6 items", dir, result, err)
		}
		wantOnly(t, volume)
	}
}
