package rekey

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"github.com/agentmbx/agentmbx/relay/store/internal/tables"
	"github.com/agentmbx/agentmbx/relay/store/sqlite/internal/pagefile"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// FormerKeysInFile is like FormerKeys, but reads the pages of the store at path, which may
// be damaged or missing. This process must not have it open.
func FormerKeysInFile(ctx context.Context, path string, key wire.PublicKey) ([]string, error) {
	var receipts []string
	add := func(r pagefile.Row) {
		if v := r.Values; len(v) == 4 && v.Text(2) == "rekey" {
			receipts = append(receipts, v.Text(3))
		}
	}
	err := pagefile.Read(ctx, path, func(p *pagefile.File) error {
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

// FormerKeys returns the fingerprints of the relay keys that a store had before key,
// according to its log.
func FormerKeys(r tables.Reader, key wire.PublicKey) ([]string, error) {
	receipts, err := tables.Collect(r.Conn, tables.TextOf, "SELECT receipt FROM ops WHERE op = 'rekey'")
	return formerKeysIn(receipts, key), err
}

// formerKeysIn returns the sorted fingerprints that the rekeys replaced, or none if
// no rekey led to key: the log is then another relay's.
func formerKeysIn(receipts []string, key wire.PublicKey) (list []string) {
	ours := false
	for _, receipt := range receipts {
		var did Receipt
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
