package wire

import (
	"encoding/json"
	"strings"
	"testing"
	"time"
)

func TestJobIsRecognisedByItsNameAndKey(t *testing.T) {
	key := PublicKey{1}
	name := JobName(key)
	if !ValidHostName(name) {
		t.Errorf("%q is not a valid name", name)
	}
	for other, want := range map[string]bool{
		name: true, strings.ToUpper(name): true, JobName(PublicKey{2}): false, name + "0": false, name[:len(name)-1]: false, JobPrefix: false, "": false,
	} {
		if got := IsJob(other, key); got != want {
			t.Errorf("IsJob(%q) = %t; want %t", other, got, want)
		}
	}
}

func TestJobMACsCoverTheDeadline(t *testing.T) {
	k := LinkKey{Key: [32]byte{1}, Host: "worker", HostKey: PublicKey{1}}
	q := k.JobRequest(PublicKey{2}, time.UnixMilli(5000))
	reply := k.Reply(q, PairAccepted)
	for deadline, want := range map[int64]bool{5000: true, 5001: false, 0: false} {
		q.Deadline, reply.Request.Deadline = deadline, deadline
		if request, reply := k.VerifyRequest(q), k.VerifyReply(reply); request != want || reply != want {
			t.Errorf("with the deadline %d, got a valid request %t and reply %t; want %t", deadline, request, reply, want)
		}
	}
}

// FuzzJobLinkTerms reaches the terms directly, which FuzzParseLink can do only with a correct checksum.
func FuzzJobLinkTerms(f *testing.F) {
	for _, h := range []LinkHost{{}, {Jobs: 1}, {Jobs: MaxLinkUses}, {Jobs: MaxLinkUses + 1}, {Jobs: 256}, {Jobs: 1, Serial: 7}, {Jobs: 1, Replaces: "laptop"}} {
		f.Add("worker" + string(h.encodeTerms()))
	}
	f.Add("worker\x00\x05")
	f.Fuzz(func(t *testing.T, text string) {
		var h LinkHost
		if !h.decodeName(text) {
			return
		}
		if again := h.Name + string(h.encodeTerms()); again != text {
			t.Errorf("%q became %q", text, again)
		}
		if want := (LinkHost{Name: h.Name, Jobs: min(h.Jobs, MaxLinkUses)}); h.Jobs != 0 && h != want {
			t.Errorf("%q: got %+v; want a job link within the limit, with no other terms", text, h)
		}
	})
}

// FuzzPairSlot checks that a slot which is well formed survives storage, and has deadlines that JavaScript can read.
func FuzzPairSlot(f *testing.F) {
	k := LinkKey{Key: [32]byte{1}}
	for _, deadline := range []int64{0, 1, -1, maxSafeInteger, maxSafeInteger + 1} {
		q := k.JobRequest(PublicKey{2}, time.UnixMilli(deadline))
		for _, s := range []PairSlot{{Pool: k.SlotID(), Request: q}, {Pool: k.SlotID(), Reply: k.Reply(q, PairAccepted), Left: true}, {Pool: "x", Request: q}} {
			s.ID = k.SlotID()
			doc, err := Marshal(s)
			if err != nil {
				f.Fatal(err)
			}
			f.Add(doc)
		}
	}
	f.Fuzz(func(t *testing.T, doc []byte) {
		var s, again PairSlot
		if json.Unmarshal(doc, &s) != nil || !s.WellFormed() {
			return
		}
		stored, err := Marshal(s)
		if err != nil || json.Unmarshal(stored, &again) != nil || again != s {
			t.Errorf("%+v became %+v, %v", s, again, err)
		}
		first, last := min(s.Request.Deadline, s.Reply.Request.Deadline), max(s.Request.Deadline, s.Reply.Request.Deadline)
		hasBadPool := s.Pool != "" && len(s.Pool) != len(s.ID)
		if first < 0 || last > maxSafeInteger || hasBadPool {
			t.Errorf("%+v is taken to be well formed", s)
		}
	})
}
