package capability

import (
	"fmt"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/store/internal/optional"
)

// Reader is a read transaction with the methods of every optional interface. Each method is
// documented in the interface that its comment names.
//
// If the store lacks that interface, the method returns [ErrUnsupported], unless its comment
// gives a fallback. If only this transaction lacks it, the method returns [ErrHidden] and
// uses no fallback.
//
// Reader and [Tx] may gain methods. They satisfy every optional interface, so a type
// assertion on them says nothing about the store: use [Reader.Supports].
type Reader struct{ store.Reader }

// Tx is like [Reader] for a write transaction.
type Tx struct {
	store.Tx
	Reader
}

// ReaderOf returns v with the methods of every optional interface. It does not allocate.
func ReaderOf(v store.Reader) Reader { return Reader{v} }

// TxOf returns tx with the methods of every optional interface. It does not allocate.
func TxOf(tx store.Tx) Tx { return Tx{tx, Reader{tx}} }

// UnwrapReader implements [Wrapper], also for the types that embed a Reader or a [Tx].
func (r Reader) UnwrapReader() store.Reader { return r.Reader }

// Backend returns the backend's own transaction; see [BackendTx].
func (t Tx) Backend() store.Tx { return BackendTx(t.Tx) }

// Feature is an optional interface that a caller must know about before it calls a method,
// for example to advertise it to hosts.
type Feature int

// Features, and the interface that each requires. Only a write transaction has a Tx interface.
const (
	Replicas           Feature = iota + 1 // store.SharedReader
	RotationLookup                        // store.RotationReader
	RotationPublishing                    // store.RotationTx
	LateRotation                          // store.LateRotationTx
	Redelivery                            // store.RedeliveryReader
	StateListing                          // store.StateLister
	HostRemoval                           // store.AccountTx
	StatsRecording                        // store.RollupTx
	EvidenceHistory                       // store.EvidenceHistory
	WithheldPruning                       // the method of Tx.PruneWithheld
)

// Supports reports whether the store has a feature. It returns false and [ErrHidden] if only
// this transaction lacks it.
func (r Reader) Supports(f Feature) (bool, error) {
	switch f {
	case Replicas:
		return has[store.SharedReader](r)
	case RotationLookup:
		return has[store.RotationReader](r)
	case RotationPublishing:
		return has[store.RotationTx](r)
	case LateRotation:
		return has[store.LateRotationTx](r)
	case Redelivery:
		return has[store.RedeliveryReader](r)
	case StateListing:
		return has[store.StateLister](r)
	case HostRemoval:
		return has[store.AccountTx](r)
	case StatsRecording:
		return has[store.RollupTx](r)
	case EvidenceHistory:
		return has[store.EvidenceHistory](r)
	case WithheldPruning:
		return has[optional.WithheldPruner](r)
	}
	return false, fmt.Errorf("unknown store feature %d", f)
}

// Require is like [Reader.Supports], but returns [ErrUnsupported] instead of false.
func (r Reader) Require(f Feature) error {
	supported, err := r.Supports(f)
	if err == nil && !supported {
		return ErrUnsupported
	}
	return err
}

func has[T any](r Reader) (bool, error) {
	t, err := Optional[T](r.Reader)
	return any(t) != nil, err
}
