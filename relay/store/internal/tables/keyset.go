package tables

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"strings"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/state"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// A host asks about all its peers' keys, up to once a minute. The queries in this file take all
// those keys at once.

// queryKeySet runs a query in which the table asked has a row for each of keys, in its column k.
func (c *Conn) queryKeySet(each func(Row) error, query string, keys []wire.PublicKey) error {
	if len(keys) == 0 {
		return nil
	}
	w := &conditions{}
	asked := "(" + c.selectKeys(w, keys) + ") asked"
	return c.Query(each, strings.Replace(query, "asked", asked, 1), w.args...)
}

// selectKeys returns a query with a row for each of keys, in its column k. There must be at least one.
func (c *Conn) selectKeys(w *conditions, keys []wire.PublicKey) string {
	packed := packKeys(keys)
	list := w.bind(packed)
	if c.remote != nil {
		return "SELECT substr(CAST(" + list + " AS bytea), i, 32) AS k FROM generate_series(1, length(CAST(" + list + " AS bytea)), 32) i"
	}
	onePerKey := "[" + strings.Repeat(",0", len(packed)/32)[1:] + "]"
	return "SELECT substr(" + list + ", 32 * key + 1, 32) AS k FROM json_each(" + w.bind(onePerKey) + ")"
}

// LiveKeys returns those of keys that have a live enrolment and no successor, each with up to 20
// recent former keys of its host; a host asks about 16. Those are one range of an index, which
// costs far less than a lookup for each.
func (r Reader) LiveKeys(keys []wire.PublicKey) (map[wire.PublicKey][]wire.PublicKey, error) {
	if !r.hasSchema(7) {
		return nil, nil
	}
	packed := r.Conn.byDialect("CAST(group_concat(host_pubkey, '') AS BLOB)", "string_agg(host_pubkey, '')")
	live := make(map[wire.PublicKey][]wire.PublicKey, len(keys))
	err := r.Conn.queryKeySet(func(row Row) error {
		live[row.Key(0)] = UnpackKeys(row.Bytes(1))
		return nil
	}, "SELECT k, (SELECT "+packed+` FROM (SELECT host_pubkey FROM former_keys WHERE lineage = l.id ORDER BY sent DESC, at DESC LIMIT 20) f)
		FROM asked LEFT JOIN lineages l ON l.host_pubkey = k
		WHERE (SELECT revoked_at IS NULL FROM enrolments WHERE host_pubkey = k)
		AND (l.id IS NOT NULL OR (SELECT 1 FROM former_keys WHERE host_pubkey = k) IS NULL)`, keys)
	return live, err
}

// MaybeRevoked returns those of keys whose host's current key is revoked.
func (r Reader) MaybeRevoked(keys []wire.PublicKey) (revoked []wire.PublicKey, err error) {
	if !r.hasSchema(7) {
		return keys, nil
	}
	err = r.Conn.queryKeySet(func(row Row) error {
		revoked = append(revoked, row.Key(0))
		return nil
	}, `SELECT k FROM asked WHERE (SELECT revoked_at IS NOT NULL FROM enrolments WHERE host_pubkey = coalesce(
		(SELECT host_pubkey FROM lineages WHERE id = (SELECT lineage FROM former_keys WHERE host_pubkey = k)), k))`, keys)
	return revoked, err
}

// PeersDigest returns a digest of a host's sender list, and of the revocations, thefts and published
// rotations of the keys in it. A recorded rotation changes the list, and revokes the old key.
func (r Reader) PeersDigest(host wire.PublicKey) (string, error) {
	packed, err := r.listedSenders(host)
	if err != nil {
		return "", err
	}
	sum := sha256.New()
	sum.Write(packed)
	var revoked []wire.PublicKey
	err = r.Conn.queryKeySet(func(row Row) error {
		if row.Int(1) != 0 {
			revoked = append(revoked, row.Key(0))
		}
		_, err := fmt.Fprintln(sum, row.Int(1), row.Bytes(2))
		return err
	}, `SELECT k, (SELECT revoked_at FROM enrolments WHERE host_pubkey = k),
		(SELECT new_pubkey FROM published_rotations WHERE old_pubkey = k) FROM asked ORDER BY k`, UnpackKeys(packed))
	if err != nil {
		return "", err
	}
	for _, key := range revoked {
		if _, err := r.Policy(state.PolicyStolen, key.String()); err == nil {
			sum.Write(key[:])
		} else if !errors.Is(err, store.ErrNotFound) {
			return "", err
		}
	}
	return fmt.Sprintf("%.8x", sum.Sum(nil)), nil
}
