package offsite

import (
	"slices"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
)

// maxWithheld limits the compressed bytes of holds and discards in a record. Ending a flood adds one for
// each message, and must never keep a revocation out of the bucket.
const maxWithheld = 5 << 20

// limitWithheld returns the policies without the holds and discards that exceed maxWithheld, and
// how many it left out. It keeps the most recent, which backups lack.
func limitWithheld(policies []sqlite.AccessPolicy) (kept []sqlite.AccessPolicy, omitted int, err error) {
	withheld := slices.DeleteFunc(slices.Clone(policies), func(p sqlite.AccessPolicy) bool { return p.Kind != store.PolicyWithheld })
	slices.SortStableFunc(withheld, func(p, q sqlite.AccessPolicy) int { return q.ChangedAt.Compare(p.ChangedAt) })
	all := len(withheld)
	for {
		zipped, err := zip(withheld)
		if err != nil {
			return nil, 0, err
		}
		if len(zipped) <= maxWithheld {
			break
		}
		withheld = withheld[:int(0.9*maxWithheld/float64(len(zipped))*float64(len(withheld)))]
	}
	if len(withheld) == all {
		return policies, 0, nil
	}
	fits := map[string]bool{}
	for _, p := range withheld {
		fits[p.Subject] = true
	}
	kept = slices.DeleteFunc(slices.Clone(policies), func(p sqlite.AccessPolicy) bool { return p.Kind == store.PolicyWithheld && !fits[p.Subject] })
	return kept, len(policies) - len(kept), nil
}
