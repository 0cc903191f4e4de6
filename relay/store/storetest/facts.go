package storetest

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/store"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// A Scope selects the data that [Facts] describes.
type Scope struct {
	Hosts     map[string]wire.PublicKey // keyed by the label to print
	Accounts  []string
	Items     []string // item IDs whose dedup rows are looked up
	Names     []string
	Ops       []string // kinds of relay log entry
	Jobs      []string // jobs whose runs are listed
	States    []string // names of state values
	Denied    []string // fingerprints whose denials are listed
	Clients   []string // credentials whose hosts and denials are listed
	DenyLists []string // IDs (jti) of deny lists
	Sources   []string // sources of deny lists
	Channels  []string // delivery channels, alert subjects and evidence aggregates
	Global    bool     // also include Info, Totals and the store-wide listings
	Page      int      // page size for listings; 0 reads each in one call
}

// Facts describes everything that r returns for a scope, one fact per line, so that two
// states can be compared as text. It returns any error other than ErrNotFound.
func Facts(r store.Reader, sc Scope) (string, error) {
	f := factWriter{r: r, label: map[wire.PublicKey]string{}}
	var labels []string
	for l, k := range sc.Hosts {
		labels = append(labels, l)
		f.label[k] = l
	}
	slices.Sort(labels)
	if sc.Global {
		in, err := r.Info()
		f.writeLine(err, "info epoch %s heartbeat %s expiry %s created %s key %s", in.Epoch, formatTime(in.Heartbeat),
			formatTime(in.ExpiryFrom), formatTime(in.CreatedAt), f.keyLabel(in.RelayKey))
		t, err := r.Totals()
		f.writeLine(err, "totals %+v", t)
		f.writeLists(sc.Page)
	}
	for _, fp := range sc.Denied {
		f.writeDenials(fp, sc.Page)
	}
	f.writeAccounts(sc)
	f.writeAlerts(sc)
	f.writeEvidence(sc)
	held := map[wire.PublicKey][]store.HeldItem{}
	if err := r.Held(func(it store.HeldItem) bool {
		held[it.Target] = append(held[it.Target], it)
		if sc.Global {
			f.writeLine(nil, "held %s %d", f.keyLabel(it.Target), it.Seq)
		}
		return true
	}); err != nil {
		f.errs = append(f.errs, err)
	}
	for _, a := range sc.Accounts {
		u, err := r.AccountUsage(a)
		f.writeLine(err, "account %s %+v", a, u)
		for _, n := range sc.Names {
			e, err := r.LiveInAccount(a, n)
			f.writeLine(err, "account %s name %s %s", a, n, f.keyLabel(e.Key))
		}
	}
	for _, n := range sc.Names {
		list, err := r.LiveByName(n, 1000)
		keys := column(list, func(e store.Enrolment) string { return f.keyLabel(e.Key) })
		slices.Sort(keys)
		f.writeLine(err, "name %s %v", n, keys)
	}
	for _, op := range sc.Ops {
		list, err := r.Log(op, 0, 2*store.LogKeep)
		f.writeLine(err, "log %q %d lines", op, len(list))
		for _, o := range list {
			f.writeLine(nil, "log %q %s %s %s", op, formatTime(o.At), o.Op, o.Receipt)
		}
	}
	for _, job := range sc.Jobs {
		f.writeRuns(job)
	}
	for _, name := range sc.States {
		value, err := r.State(name)
		f.writeLine(err, "state %s %s", name, value)
	}
	for _, l := range labels {
		f.writeHost(l, sc.Hosts[l], labels, sc)
		for _, it := range held[sc.Hosts[l]] {
			f.writeItem(l, "held", it.Item)
			f.writeLine(nil, "%s held %d is %v, at %s by %q for %q", l, it.Seq, it.Held, formatTime(it.HeldAt), it.Actor, it.Reason)
		}
	}
	return f.b.String(), errors.Join(f.errs...)
}

type factWriter struct {
	r     store.Reader
	label map[wire.PublicKey]string
	b     strings.Builder
	errs  []error
}

// writeLine writes one fact if err is nil. It ignores ErrNotFound and records other errors.
func (f *factWriter) writeLine(err error, format string, args ...any) {
	switch {
	case err == nil:
		fmt.Fprintf(&f.b, format+"\n", args...)
	case !errors.Is(err, store.ErrNotFound):
		f.errs = append(f.errs, err)
	}
}

func (f *factWriter) keyLabel(k wire.PublicKey) string {
	if l, ok := f.label[k]; ok {
		return l
	}
	return k.Fingerprint()
}

func formatTime(t time.Time) string {
	if t.IsZero() {
		return "never"
	}
	return fmt.Sprint(t.UnixMilli())
}

func (f *factWriter) writeItem(l, what string, it store.Item) {
	f.writeLine(nil, "%s %s %d %s %s from %s (%s) hash %x size %d at %s until %s wire %x", l, what, it.Seq, it.Kind, it.ID, f.keyLabel(it.Sender),
		it.SenderHost, it.Hash[:4], it.Size, formatTime(it.AcceptedAt), formatTime(it.ExpiresAt), sha256.Sum256(it.Wire))
}

// writeRuns writes the runs of a job. It omits their IDs and the Detail of a crashed run,
// which differ between backends.
func (f *factWriter) writeRuns(job string) {
	report := func(what string, r store.Run, err error) {
		if r.Outcome == store.OutcomeCrashed {
			r.Detail = ""
		}
		f.writeLine(err, "%s of %q: %s asked by %q, holder %q, from %s to %s, outcome %q, detail %q", what, job, r.Job, r.AskedBy, r.Holder,
			formatTime(r.StartedAt), formatTime(r.FinishedAt), r.Outcome, r.Detail)
	}
	list, err := f.r.Runs(job, 0, 1000)
	f.writeLine(err, "runs of %q %d", job, len(list))
	for _, r := range list {
		found, err := f.r.Run(r.ID)
		report("run", r, nil)
		report("run by its id", found, err)
	}
	for _, outcome := range []string{"", store.OutcomeOK, store.OutcomeFailed, store.OutcomeCrashed} {
		last, err := f.r.LastRun(job, outcome)
		report("last run with outcome "+outcome, last, err)
	}
}

func (f *factWriter) writeHost(l string, k wire.PublicKey, labels []string, sc Scope) {
	r := f.r
	e, err := r.Enrolment(k)
	f.writeLine(err, "%s enrolment name %q fp %q account %q org %q by %q at %s revoked %s, credential %q until %s", l, e.Name, e.OwnerFP, e.Account, e.Org,
		e.AuthorizedBy, formatTime(e.EnrolledAt), formatTime(e.RevokedAt), e.ClientID, formatTime(e.SessionEnds))
	head, err := r.Head(k)
	f.writeLine(err, "%s head %d", l, head)
	acked, err := r.Acked(k)
	f.writeLine(err, "%s acked %d", l, acked)
	u, err := r.QueueUsage(k)
	f.writeLine(err, "%s queue %+v", l, u)
	f.writeAdminViews(l, k, sc)
	enc, err := r.EncKey(k)
	f.writeLine(err, "%s enc key %s %s %s", l, enc.EncPub, enc.Sig, formatTime(enc.At))
	ad, err := r.EncAd(k)
	f.writeLine(err, "%s enc ad %q %s %s", l, ad.Record, ad.Sig, formatTime(ad.At))
	from, err := r.RotatedFrom(k, math.MaxInt)
	f.writeLine(err, "%s rotated from %v", l, f.keyLabels(from, false))
	to, err := r.RotatedTo(k, 1000)
	f.writeLine(err, "%s rotated to %v", l, f.keyLabels(to, false))
	list, err := r.SenderList(k)
	f.writeLine(err, "%s list %v iat %s record %q sig %q", l, f.keyLabels(list.Senders, true), formatTime(list.IAT), list.Record, list.Sig)
	f.writeLine(r.Page(k, 0, 1<<30, func(it store.Item) bool {
		f.writeItem(l, "item", it)
		return true
	}), "%s items end", l)
	for seq := max(head-4, 0); seq <= head; seq++ {
		it, err := r.Item(k, seq)
		f.writeLine(err, "%s one item %d %s from %s, wire %d", l, it.Seq, it.ID, f.keyLabel(it.Sender), len(it.Wire))
		h, err := r.HeldItem(k, seq)
		f.writeLine(err, "%s one held item %d %s from %s, %v by %q, wire %d", l, h.Seq, h.ID, f.keyLabel(h.Sender), h.Held, h.Actor, len(h.Wire))
	}
	n, listed, err := r.SenderCount(k)
	if listed || err != nil {
		f.writeLine(err, "%s list of %d", l, n)
	}
	for _, sl := range labels {
		s := sc.Hosts[sl]
		listed, named, err := r.Accepts(k, s)
		f.writeLine(err, "%s accepts %s %v %v", l, sl, listed, named)
		u, err := r.ShareUsage(k, s)
		f.writeLine(err, "%s share of %s %+v", l, sl, u)
		for _, id := range sc.Items {
			d, err := r.Dedup(s, id, k)
			f.writeLine(err, "%s dedup %s %s seq %d hash %x at %s", l, sl, id, d.Seq, d.Hash[:4], formatTime(d.AcceptedAt))
		}
	}
}

func (f *factWriter) keyLabels(keys []wire.PublicKey, sorted bool) []string {
	list := column(keys, f.keyLabel)
	if sorted {
		slices.Sort(list)
	}
	return list
}

// Facts returns the store's [Facts] for a scope.
func (h *Harness) Facts(sc Scope) string {
	h.Helper()
	return h.get(func(r store.Reader) (string, error) { return Facts(r, sc) })
}

// FirstDifference describes the first line at which a and b differ, or returns "" if they
// are equal.
func FirstDifference(a, b string) string {
	la, lb := strings.Split(a, "\n"), strings.Split(b, "\n")
	for i := range max(len(la), len(lb)) {
		var x, y string
		if i < len(la) {
			x = la[i]
		}
		if i < len(lb) {
			y = lb[i]
		}
		if x != y {
			return fmt.Sprintf("got %q; want %q", x, y)
		}
	}
	return ""
}
