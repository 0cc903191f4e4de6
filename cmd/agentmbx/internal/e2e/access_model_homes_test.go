package e2e

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"path/filepath"
	"slices"
	"sync"
	"testing"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/relay/host"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// modelHome is a copy of a host's home, in which the real program runs. It shares its modelHost
// with the other copy and with the model's own requests, and any of the three may rotate first.
type modelHome struct {
	label    string
	dir      string
	key      *hostKey
	relayKey wire.PublicKey // the one that it has pinned
	lost     bool           // it has reported that it lost its identity, and its owner has stopped using it
}

// keysFile is the content of keys.json.
type keysFile struct {
	V         int      `json:"v"`
	HostKey   string   `json:"host_key"`
	EncKey    string   `json:"enc_key"`
	Rotations []string `json:"rotations"`
}

// copyHome gives a host a home, uses it once and copies it.
func (s *scenario) copyHome() bool {
	if s.private == accountAuthority || len(s.homes) > 0 { // a home has no account token
		return false
	}
	h := s.pick(matching(s.hosts[1:], s.worksUnderOneName))
	if h == nil {
		return false
	}
	k := h.current()
	s.logf("%s gets a home, which is copied", k)
	s.proxy = newHomeProxy(s.t)
	original := &modelHome{label: "the original home", dir: filepath.Join(s.t.TempDir(), "home"), key: k}
	s.runInHome(original, "init", "--name", k.Name).want(s.t, 0, "")
	keys := keysFile{V: 1, HostKey: k.Key.Seed(), EncKey: k.Enc.Seed(), Rotations: []string{}}
	for _, next := range k.chain() {
		keys.Rotations = append(keys.Rotations, string(next.rotation(k.Name)))
	}
	data, err := json.Marshal(keys)
	if err != nil {
		s.t.Fatal(err)
	}
	writeFile(s.t, filepath.Join(original.dir, "keys.json"), string(data))
	s.pinRelay(original)
	s.runInHome(original, "daemon", "--once", "--no-lan").want(s.t, 0, "")
	s.recordAccepted(h)
	copied := *original
	copied.label, copied.dir = "the copied home", copyFolder(s.t, original.dir)
	s.homes = []*modelHome{original, &copied}
	return true
}

// worksUnderOneName reports whether a home must work with the host's current key. It knows no earlier name.
func (s *scenario) worksUnderOneName(h *modelHost) bool {
	return len(h.names) == 1 && s.model.mustAdmit(h.current()) && s.isServed(h.current())
}

// useHome syncs either copy of a home with the relay, usually after a rotation of its key. If the
// relay has followed another copy's rotation, this copy must say so.
func (s *scenario) useHome() bool {
	homes := matching(s.homes, func(home *modelHome) bool { return !home.lost })
	if overtaken := matching(homes, func(home *modelHome) bool { return s.model.overtakenBy(home.key) != nil }); len(overtaken) > 0 && s.chance(70) {
		homes = overtaken
	} else if len(homes) < 2 && s.chance(70) { // the other steps cover a host that has one copy
		return false
	}
	home := s.pick(homes)
	if home == nil {
		return false
	}
	s.pinRelay(home)
	h, winner := home.key.host, s.model.overtakenBy(home.key)
	mustWork := home.key == h.current() && s.worksUnderOneName(h)
	if s.chance(85) {
		s.rotateHome(home, winner, mustWork)
	}
	s.logf("%s syncs", home.label)
	if synced := s.runInHome(home, "daemon", "--once", "--no-lan"); synced.code != 0 {
		synced.want(s.t, cmdutil.CodeFailed, "cannot use the relay")
	}
	s.recordAccepted(h)

	diagnosis := decode[host.Diagnosis](s.t, s.runInHome(home, "doctor", "--json"))
	home.lost = slices.ContainsFunc(diagnosis.Checks, func(c host.Check) bool { return c.Name == "identity" && c.Level == host.LevelFail })
	switch {
	case winner != nil && !home.lost:
		s.t.Fatalf("%s has %s, and doctor does not report that another copy rotated to %s:\n%s", home.label, home.key, winner, diagnosis)
	case mustWork && (home.lost || !s.isServed(home.key)):
		s.t.Fatalf("%s does not work with %s, although no other copy has rotated:\n%s", home.label, home.key, diagnosis)
	}
	return true
}

// rotateHome runs rotate-key, which must fail if another copy has rotated to winner.
func (s *scenario) rotateHome(home *modelHome, winner *hostKey, mustWork bool) {
	got := s.runInHome(home, "rotate-key")
	s.readKey(home)
	s.logf("%s rotates to %s: exit code %d", home.label, home.key, got.code)
	switch {
	case mustWork:
		got.want(s.t, 0, "")
	case winner != nil && got.code == 0:
		s.t.Fatalf("rotate-key succeeds in %s, although another copy rotated to %s first:\n%s%s", home.label, winner, got.out, got.errw)
	case winner != nil:
		s.reach(rotatedSecond)
	}
}

func (s *scenario) runInHome(home *modelHome, args ...string) commandResult {
	s.t.Helper()
	s.proxy.forwardTo(s.relay.url)
	return runProgram(s.t, []string{"GOMAXPROCS=1"}, append(args, "--home", home.dir)...)
}

// pinRelay confirms the relay's key, as an owner does at first and after a rekey.
func (s *scenario) pinRelay(home *modelHome) {
	if key := s.relay.key.Public(); home.relayKey != key {
		s.runInHome(home, "relay", "set", s.proxy.URL, "--key", key.Fingerprint()).want(s.t, 0, "")
		home.relayKey = key
	}
}

// readKey adds the key that rotate-key has made, if any, to the home's host.
func (s *scenario) readKey(home *modelHome) {
	var file keysFile
	if err := json.Unmarshal([]byte(readFile(s.t, filepath.Join(home.dir, "keys.json"))), &file); err != nil {
		s.t.Fatal(err)
	}
	if file.HostKey == home.key.Key.Seed() {
		return
	}
	h := home.key.host
	next := h.newKey(home.key)
	var keyErr, encErr error
	next.Key, keyErr = wire.ParsePrivateKey(file.HostKey)
	next.Enc, encErr = wire.ParseEncPrivateKey(file.EncKey)
	if err := errors.Join(keyErr, encErr); err != nil {
		s.t.Fatal(err)
	}
	if home.key == h.current() {
		h.keys = append(h.keys, next)
	} else { // the model goes on connecting with the key of the copy that was first
		h.keys = slices.Insert(h.keys, len(h.keys)-1, next)
		h.forked, h.nameShared = true, true
	}
	home.key = next
}

// recordAccepted adds the facts for a home's requests.
func (s *scenario) recordAccepted(h *modelHost) {
	for _, request := range s.proxy.takeAccepted() {
		if request.Rotation != nil {
			rotation, err := wire.ParseRotation(request.Rotation)
			if err != nil {
				s.t.Fatal(err)
			}
			k := s.keyOf(h, rotation.NewPub)
			s.logf("  the relay accepts the rotation to %s", k)
			s.model.add(fact{kind: factRotated, key: k})
			continue
		}
		k := s.keyOf(h, request.Pubkey)
		s.logf("  %s enrols", k)
		if reason := s.model.refusal(k); reason != "" {
			s.t.Fatalf("%s can enrol, although %s", k, reason)
		}
		if s.model.authority() == openAuthority {
			s.model.add(fact{kind: factJoined, key: k})
		}
	}
}

// homeProxy gives homes one URL for a relay whose port changes, and shows the model which of their
// enrolments and rotations the relay accepted.
type homeProxy struct {
	*httptest.Server

	mu       sync.Mutex
	relayURL string
	accepted []hostRequest
}

// hostRequest is the body of an enrolment or a rotation.
type hostRequest struct {
	Pubkey   wire.PublicKey
	Rotation json.RawMessage
}

func newHomeProxy(t *testing.T) *homeProxy {
	p := &homeProxy{}
	p.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if err := p.forward(w, r); err != nil {
			t.Errorf("forward %s: %v", r.URL.Path, err)
		}
	}))
	t.Cleanup(p.Close)
	return p
}

func (p *homeProxy) forward(w http.ResponseWriter, r *http.Request) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	target, urlErr := url.Parse(p.relayURL)
	body, readErr := io.ReadAll(r.Body)
	if err := errors.Join(urlErr, readErr); err != nil {
		return err
	}
	r.Body = io.NopCloser(bytes.NewReader(body))
	proxy := httputil.NewSingleHostReverseProxy(target)
	proxy.Transport = &http.Transport{DisableKeepAlives: true}
	accepted := false
	proxy.ModifyResponse = func(response *http.Response) error {
		accepted = response.StatusCode == http.StatusOK
		return nil
	}
	proxy.ServeHTTP(w, r)
	if !accepted || !slices.Contains([]string{"/v1/relay/enrol", "/v2/relay/rotate"}, r.URL.Path) {
		return nil
	}
	var request hostRequest
	err := json.Unmarshal(body, &request)
	p.accepted = append(p.accepted, request)
	return err
}

func (p *homeProxy) forwardTo(relayURL string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.relayURL = relayURL
}

func (p *homeProxy) takeAccepted() []hostRequest {
	p.mu.Lock()
	defer p.mu.Unlock()
	accepted := p.accepted
	p.accepted = nil
	return accepted
}
