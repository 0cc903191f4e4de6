package service_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/admin/internal/admintest"
	"github.com/agentmbx/agentmbx/admin/service"
	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Each search lists the hosts that the same filter selects from the whole list, whatever the limits.
func TestHostSearchesEqualAFilterOfAllHosts(t *testing.T) {
	t.Parallel()
	seed := rand.Uint64()
	rnd := rand.New(rand.NewPCG(seed, 3))
	parts := []string{"a", "B", "k", "\u212a", "\u0130", "Ü", "ü", "%", "_", "\x00", " ", "-", "1"}
	word := func(n int) (s string) {
		for range n {
			s += parts[rnd.IntN(len(parts))]
		}
		return s
	}
	r := admintest.New(t, admintest.Options{Clock: admintest.NewClock()})
	r.Update(func(tx store.Tx) (err error) {
		for i := 0; i < 40 && err == nil; i++ {
			e := store.Enrolment{Key: admintest.HostKey(fmt.Sprint(i)), Name: fmt.Sprintf("%c%d", "hH"[i%2], i/3), Org: word(i % 5), ClientID: word(i % 3), EnrolledAt: r.Now()}
			switch err = tx.PutEnrolment(e); {
			case err == nil && i%4 == 0:
				_, err = tx.Rotate(store.Rotation{Old: e.Key, New: admintest.HostKey(fmt.Sprint("new", i)), Name: e.Name, Record: []byte("{}"), At: r.Now()})
			case err == nil && i%7 == 0:
				_, err = tx.Revoke(e.Key, r.Now())
			}
		}
		return err
	})
	all := testkit.Must(r.Enrolments(t.Context(), admin.EnrolmentFilter{Paging: admin.Paging{Limit: admin.MaxPage}})).Items
	for range 150 {
		f := admin.EnrolmentFilter{Text: word(rnd.IntN(3)), CurrentKeys: rnd.IntN(2) == 0}
		f.State = []string{admin.StateAll, admin.StateLive, admin.StateRevoked}[rnd.IntN(3)]
		var want []wire.PublicKey
		for _, h := range all {
			if selectsHost(f, h) {
				want = append(want, h.Key)
			}
		}
		f.Limit = rnd.IntN(6) + 1
		if got := service.SearchHosts(t, r.Local, f, int64(rnd.IntN(9)+2)); !slices.Equal(got, want) {
			t.Fatalf("seed %d, filter %+v: got %v; want %v", seed, f, got, want)
		}
	}
}

func selectsHost(f admin.EnrolmentFilter, h admin.Enrolment) bool {
	live := h.RevokedAt.IsZero()
	switch {
	case f.State == admin.StateLive && !live, f.State == admin.StateRevoked && live, f.CurrentKeys && !h.RotatedTo.Key.IsZero():
		return false
	}
	text := strings.ToLower(f.Text)
	digits := strings.NewReplacer("-", "", " ", "").Replace(text)
	inFingerprint := digits != "" && strings.Contains(strings.ReplaceAll(h.Fingerprint, "-", ""), digits)
	return inFingerprint || slices.ContainsFunc([]string{h.Name, h.Org, h.ClientID}, func(s string) bool { return strings.Contains(strings.ToLower(s), text) })
}

// Page.Looked counts the rows that have left the store.
func TestSearchesReadOnlyTheirMatches(t *testing.T) {
	t.Parallel()
	r, ctx := newTraceRig(t), t.Context()
	r.send(r.alpha, r.gamma)
	r.Clock.Advance(time.Millisecond)
	r.backlog(50)
	id := testkit.Must(r.Messages(ctx, admin.MessageFilter{Paging: firstPage, Sender: "alpha"})).Items[0].ID
	for name, got := range map[string]int64{
		"sender":   testkit.Must(r.Messages(ctx, admin.MessageFilter{Paging: firstPage, Sender: "alpha"})).Looked,
		"both":     testkit.Must(r.Messages(ctx, admin.MessageFilter{Paging: firstPage, Sender: "alpha", Target: "gamma"})).Looked,
		"item":     testkit.Must(r.Items(ctx, admin.ItemFilter{Paging: firstPage, ID: id})).Looked,
		"text":     testkit.Must(r.Enrolments(ctx, admin.EnrolmentFilter{Paging: firstPage, Text: "ALPH"})).Looked,
		"and live": testkit.Must(r.Enrolments(ctx, admin.EnrolmentFilter{Paging: firstPage, Text: "ALPH", State: admin.StateLive})).Looked,
	} {
		testkit.Equal(t, name, got, 1)
	}
}
