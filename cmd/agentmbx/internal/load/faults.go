package load

import (
	"maps"
	"slices"
	"strings"
	"sync"
)

// Names of faults, which are violations of the protocol by the relay.
const (
	FaultLost           = "lost"
	FaultDuplicated     = "duplicated"
	FaultForged         = "forged_accept"
	FaultAccept         = "wrong_accept"
	FaultAcceptOrder    = "accept_seq_back"
	FaultFalseDuplicate = "duplicate_of_nothing"
	FaultNoResult       = "no_result"
	FaultBadResponse    = "bad_answer"
	FaultForeign        = "foreign_item"
	FaultSender         = "wrong_sender"
	FaultChanged        = "changed_bytes"
	FaultSeqBack        = "seq_back"
	FaultSeqDiffers     = "seq_differs"
	FaultRefused        = "refused_delivered"
	FaultLate           = "late"
	FaultAck            = "wrong_ack"
	FaultLeft           = "left_in_queue"
	FaultKey            = "other_key"
)

var faultTexts = map[string]string{
	FaultLost:           "items accepted but never delivered",
	FaultDuplicated:     "items delivered twice or to the wrong host",
	FaultForged:         "accepts not signed by the relay's key",
	FaultAccept:         "accepts with the wrong item, target, sender, hash or epoch",
	FaultAcceptOrder:    "accepts whose sequence number did not increase",
	FaultFalseDuplicate: "items sent once but reported as duplicates",
	FaultNoResult:       "items with no result in the push response",
	FaultBadResponse:    "responses that violate the protocol",
	FaultForeign:        "items delivered but never sent",
	FaultSender:         "items delivered with the wrong sender",
	FaultChanged:        "items delivered with changed bytes",
	FaultSeqBack:        "items whose sequence number did not increase",
	FaultSeqDiffers:     "items whose sequence number differs from their accept",
	FaultRefused:        "items rejected but delivered",
	FaultLate:           "items missing from one page and delivered in a later one",
	FaultAck:            "ack responses with the wrong sequence number or count",
	FaultLeft:           "items delivered again after their ack",
	FaultKey:            "changes of the relay's key",
}

// faults counts the relay's protocol violations. It is safe for concurrent use.
type faults struct {
	mu       sync.Mutex
	n        map[string]int64
	examples map[string][]string
}

// addFault counts a fault and keeps the first few examples for the report.
func (f *faults) addFault(fault, example string) {
	const limit, longest = 3, 200
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.n == nil {
		f.n, f.examples = map[string]int64{}, map[string][]string{}
	}
	f.n[fault]++
	if list := f.examples[fault]; len(list) < limit {
		f.examples[fault] = append(list, strings.ToValidUTF8(example[:min(len(example), longest)], "?"))
	}
}

// addLate records that an item which was counted as lost arrived after all.
func (f *faults) addLate(id string) {
	f.addFault(FaultLate, id)
	f.mu.Lock()
	defer f.mu.Unlock()
	f.n[FaultLost]--
}

func (f *faults) count(fault string) int64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.n[fault]
}

func (f *faults) total() (n int64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, k := range f.n {
		n += k
	}
	return n
}

func (f *faults) list() []Fault {
	f.mu.Lock()
	defer f.mu.Unlock()
	list := []Fault{}
	for _, name := range slices.Sorted(maps.Keys(f.n)) {
		if f.n[name] > 0 {
			list = append(list, Fault{Name: name, Count: f.n[name], Text: faultTexts[name], Examples: f.examples[name]})
		}
	}
	return list
}
