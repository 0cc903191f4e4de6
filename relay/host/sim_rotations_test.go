package host

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"slices"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// simRotations is what the simulation knows about a host's rotation requests.
type simRotations struct {
	applied []wire.PublicKey // the new keys of those whose last response showed that the relay has them
	repeats int              // of those, since the host last asked for the relay's info
}

// ageHosts gives some hosts a history of rotations, with a backup from before its end.
func (s *sim) ageHosts() {
	s.round()
	for _, times := range [][]int{{0, 4}, {0, 2}} {
		for _, h := range s.hosts {
			h.rotateTimes(s.pick(times...))
		}
		s.round()
		s.saveRelay()
	}
}

// checkRotation fails if a host sends a rotation that the relay has, although it has seen the relay
// accept it. A host whose key the relay does not know may find the end of its search that way.
func (h *simHost) checkRotation(in *http.Request, out *httptest.ResponseRecorder, responseLost bool) {
	s, seen := h.s, &h.rotations
	if in.URL.Path == infoPath {
		seen.repeats = 0
	}
	if in.URL.Path != rotatePath || s.network != nil { // a daemon's store may be replaced in mid-search
		return
	}
	var request struct{ Rotation json.RawMessage }
	var response struct{ Reason string }
	testkit.NoError(s.t, json.NewDecoder(testkit.Must(in.GetBody())).Decode(&request))
	testkit.NoError(s.t, json.Unmarshal(out.Body.Bytes(), &response))
	key := testkit.Must(wire.ParseRotation(request.Rotation)).NewPub
	repeated := response.Reason == wire.ReasonRotationApplied
	if repeated && slices.Contains(seen.applied, key) {
		seen.repeats++
		if seen.repeats > 1 || s.relay.live(h.Key()) && faultOf(in.URL.Host) == nil {
			s.t.Errorf("step %d: %s sent the rotation to %s, which the relay has", s.steps, h.Name(), key.Fingerprint())
		}
	}
	seen.applied = slices.DeleteFunc(seen.applied, func(k wire.PublicKey) bool { return k == key })
	// A key that has mail but no enrolment may rotate. Its host then searches, and repeats what follows the search's end.
	stillUnknown := out.Code == http.StatusOK && key == h.Key() && !s.relay.live(key)
	applied := repeated || out.Code == http.StatusOK
	if applied && !responseLost && !stillUnknown {
		seen.applied = append(seen.applied, key)
	}
}
