package client_test

import (
	"fmt"
	"math"
	"testing"

	"github.com/agentmbx/agentmbx/relay"
	"github.com/agentmbx/agentmbx/relay/client"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire/wiretest"
)

func TestPullPageMaxBytes(t *testing.T) {
	size := int64(len(mail(wiretest.NewHost("alpha"), wiretest.NewHost("beta")).Wire))
	r := newRig(t, func(l *relay.Limits) { l.MaxPullBytes = 3 * size })
	alpha, beta := r.enrol("alpha"), r.enrol("beta")
	for range 4 {
		testkit.Must(r.client.Push(t.Context(), caller(alpha), []client.Item{mail(alpha, beta)}))
	}
	for maxBytes, want := range map[int64]int{-1: 3, 0: 3, 1: 1, 2*size - 1: 1, 2 * size: 2, math.MaxInt64: 3} {
		p := testkit.Must(r.client.Pull(t.Context(), caller(beta), client.PageQuery{Limit: 10, MaxBytes: maxBytes}))
		testkit.Equal(t, fmt.Sprint("items and more with MaxBytes ", maxBytes), fmt.Sprint(len(p.Items), p.More), fmt.Sprint(want, true))
	}
}
