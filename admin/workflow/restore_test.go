package workflow

import (
	"context"
	"errors"
	"io"
	"testing"
	"testing/synctest"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/backup/restore"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

// lossyRelay is a relay as its client sees it when every confirmation goes unanswered.
type lossyRelay struct {
	admin.API
	lost       int   // confirmations that do not arrive
	afterwards error // of every call once one has
}

func (*lossyRelay) PlanRestore(context.Context, admin.RestoreAction) (admin.RestoreState, error) {
	return admin.RestoreState{Phase: admin.RestorePlanning}, nil
}

func (r *lossyRelay) ConfirmRestore(context.Context, admin.RestoreDecision) (admin.RestoreState, error) {
	r.lost--
	return admin.RestoreState{}, store.ErrUnknownOutcome
}

func (r *lossyRelay) RestoreState(context.Context, string) (admin.RestoreState, error) {
	if r.lost >= 0 {
		return admin.RestoreState{Phase: admin.RestorePlanned, Receipt: &restore.Receipt{}}, nil
	}
	return admin.RestoreState{Phase: admin.RestoreDone, Receipt: &restore.Receipt{}}, r.afterwards
}

func TestRestoreOverALossyConnection(t *testing.T) {
	for _, tt := range []struct {
		name  string
		relay *lossyRelay
		want  error
	}{
		{"the response is lost", &lossyRelay{}, nil},
		{"the request is lost", &lossyRelay{lost: 2}, nil},
		{"the relay crashes first", &lossyRelay{afterwards: errkind.ErrNotFound}, errRestoreForgotten},
		{"the relay never returns", &lossyRelay{afterwards: io.EOF}, ErrRestoreUnknown},
		{"the token is revoked", &lossyRelay{afterwards: errkind.ErrRefused}, ErrRestoreUnknown},
	} {
		synctest.Test(t, func(t *testing.T) {
			_, err := Restore(t.Context(), tt.relay, admin.RestoreAction{}, func(restore.Receipt) error { return nil }, nil)
			if !errors.Is(err, tt.want) || tt.relay.lost != -1 {
				t.Errorf("%s: got %v after %d confirmations; want %v after one", tt.name, err, -tt.relay.lost, tt.want)
			}
		})
	}
}
