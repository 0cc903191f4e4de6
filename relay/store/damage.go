package store

import (
	"time"

	"github.com/agentmbx/agentmbx/relay/wire"
)

// ActorIntegrity is the Actor of a held item that was found damaged. Such an item is
// never delivered.
const ActorIntegrity = "integrity-check"

// Intact reports whether Wire has the hash and size that it was stored with.
func (it Item) Intact() bool {
	return int64(len(it.Wire)) == it.Size && wire.Hash(it.Wire) == it.Hash
}

// DamageTx quarantines damaged items.
type DamageTx interface {
	// QuarantineDamaged rereads an item, from quarantine if it.Held is set, and reports
	// whether it is damaged. A damaged item is held by ActorIntegrity, even on a nearly
	// full disk. Its hash is replaced with that of the damaged bytes, so that backups
	// pass verification and further damage is detected. It returns ErrNotFound if the
	// item is gone.
	QuarantineDamaged(it Item, at time.Time) (damaged bool, err error)
	// ForgetItem removes the item's dedup row, so that it can be pushed again.
	ForgetItem(Item) error
}
