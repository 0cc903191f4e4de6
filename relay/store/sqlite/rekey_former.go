package sqlite

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"

	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// FormerKeys returns the fingerprints of the relay keys that the store in dir had
// before key, according to its log. The store may be damaged or missing, and is not
// changed. This process must not have it open; use Store.Access then.
func FormerKeys(ctx context.Context, dir string, key wire.PublicKey) ([]string, error) {
	var receipts []string
	add := func(r pageRow) {
		if v := r.Values; len(v) == 4 && v.Text(2) == "rekey" {
			receipts = append(receipts, v.Text(3))
		}
	}
	err := readPages(ctx, filepath.Join(dir, FileName), func(p *pageFile) error {
		if roots, whole := p.Roots(); !whole || len(p.Walk(roots["ops"], add)) > 0 {
			p.Scan(add)
		}
		return nil
	})
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("read the rekeys in the store's log: %w", err)
	}
	return formerKeysIn(receipts, key), nil
}

// formerRelayKeys is FormerKeys for an open store.
func formerRelayKeys(r reader, key wire.PublicKey) ([]string, error) {
	receipts, err := tables.Collect(r.Conn, tables.TextOf, "SELECT receipt FROM ops WHERE op = 'rekey'")
	return formerKeysIn(receipts, key), err
}

// formerKeysIn returns the sorted fingerprints that the rekeys replaced, or none if
// no rekey led to key: the log is then another relay's.
func formerKeysIn(receipts []string, key wire.PublicKey) (list []string) {
	ours := false
	for _, receipt := range receipts {
		var did Rekeyed
		if json.Unmarshal([]byte(receipt), &did) == nil && did.From != "" {
			list, ours = append(list, did.From), ours || did.ToKey == key.String()
		}
	}
	if !ours {
		return nil
	}
	slices.Sort(list)
	return slices.Compact(list)
}
