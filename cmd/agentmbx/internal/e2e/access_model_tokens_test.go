package e2e

import (
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/admin"
	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// modelToken is a named admin token.
type modelToken struct {
	name, id, secret string
	creator          *modelToken // nil if it was created on the relay's machine
	readOnly         bool
	backups          bool  // a read-only token may take backups
	life             int64 // in seconds, if it is short-lived
	// unconfirmed is set once the operator or a restore may have revoked the token.
	unconfirmed bool
}

func (t *modelToken) String() string { return "the token " + t.name + " (" + t.id + ")" }

func (t *modelToken) isIn(facts []*fact) bool {
	return slices.ContainsFunc(facts, func(f *fact) bool { return f.text == t.secret })
}

// changeTokens sometimes creates, uses or revokes a token. There are few names, so that they are reused.
func (s *scenario) changeTokens() {
	for _, kind := range []factKind{factToken, factTokenRevoked} {
		s.tokensWereLost = s.tokensWereLost || len(s.model.known(kind)) < len(s.model.all(kind))
	}
	name := fmt.Sprint("operator", s.tokenRand.IntN(3))
	switch n := s.tokenRand.IntN(10); {
	case n < 2 || len(s.tokens) < 2:
		s.logf("create the token %s", name)
		backups := n == 0 && len(s.tokens)%2 == 0
		if got, ok := s.act(len(s.tokens) == 0, "tokens", "create", name, fmt.Sprint("--read-only=", n == 0), fmt.Sprint("--backups=", backups)); ok {
			created := decode[admin.TokenResult](s.t, got)
			s.addToken(&modelToken{name: name, id: created.ID, secret: created.Token, readOnly: n == 0, backups: backups})
		}
	case n < 4:
		s.logf("revoke the token %s, and keep its descendants", name)
		named := matching(s.tokens, func(t *modelToken) bool { return t.name == name })
		known := matching(named, func(t *modelToken) bool { return t.isIn(s.model.known(factToken)) })
		s.act(len(known) > 0, "tokens", "revoke", name, "--keep-descendants")
		for _, t := range named {
			if t.unconfirmed = true; slices.Contains(known, t) {
				s.model.add(fact{kind: factTokenRevoked, text: t.secret})
			}
		}
	case n < 8:
		for range 1 + s.tokenRand.IntN(3) {
			s.useToken(fmt.Sprint("operator", s.tokenRand.IntN(8)))
		}
	default:
		s.revokeCreator()
	}
}

func (s *scenario) addToken(t *modelToken) {
	s.tokens = append(s.tokens, t)
	s.model.add(fact{kind: factToken, text: t.secret})
}

// restoreTokens is called before the facts of a backup are merged. Without the bucket, a restore
// must revoke the tokens that only the backup has.
func (s *scenario) restoreTokens(backup factSet) {
	m, hasBucket := s.model, s.relay.settings.bucket
	for i, f := range m.all(factToken) {
		inBucket := hasBucket && m.bucket[f]
		if m.store[f] || inBucket {
			continue
		}
		if s.tokens[i].unconfirmed = true; backup[f] && !hasBucket {
			m.add(fact{kind: factTokenRevoked, text: f.text})
		}
	}
}

var adminAddress = regexp.MustCompile(`(http://\S+) \(named tokens`)

func (s *scenario) adminURL() string {
	var address []string
	testkit.WaitUntil(s.relay.t, "the relay prints its admin address", func() bool {
		address = adminAddress.FindStringSubmatch(s.relay.Output.String())
		return address != nil
	})
	return address[1]
}

// addRecordedTokens adds those tokens among excused that the relay has although it need not. A
// later restore keeps them, because they are not only in its backup.
func (s *scenario) addRecordedTokens(excused []*fact) {
	for _, f := range excused {
		if f.kind == factToken && adminStatus(s.t, s.adminURL()+"/v1/tokens?limit=1", f.text, "") == http.StatusOK {
			s.model.store[f] = true
		}
	}
}

// checkTokens tries a read, a write and a download with each token that the relay knows.
func (s *scenario) checkTokens() {
	url := s.adminURL()
	for i, t := range s.tokens {
		revoked := t.isIn(s.model.known(factTokenRevoked))
		uncertain := t.unconfirmed || !t.isIn(s.model.known(factToken))
		if !revoked && uncertain {
			continue
		}
		read := adminStatus(s.t, url+"/v1/tokens?limit=1", t.secret, "")
		write := adminStatus(s.t, url+"/v1/tokens/create", t.secret, `{"actor":"test","name":"probe","expires_in_s":60,"dry_run":true}`)
		// Only a token that may download gets as far as the check of the actor, which is blank.
		download := adminStatus(s.t, url+"/v1/backups/download", t.secret, `{"actor":"","name":"latest"}`)
		want := [3]int{http.StatusOK, http.StatusOK, http.StatusBadRequest}
		switch {
		case revoked:
			want = [3]int{http.StatusUnauthorized, http.StatusUnauthorized, http.StatusUnauthorized}
		case t.backups:
			want[1] = http.StatusConflict
		case t.readOnly:
			want[1], want[2] = http.StatusConflict, http.StatusConflict
		}
		if got := [3]int{read, write, download}; got != want {
			s.t.Fatalf("token %d (%s): a read, a write and a download got %v; want %v", i, t.name, got, want)
		}
		if !revoked && t.life != 0 {
			s.reach(shortTokenLimited)
			longer := fmt.Sprintf(`{"actor":"test","name":"probe","expires_in_s":%d,"dry_run":true}`, t.life+1)
			if got := adminStatus(s.t, url+"/v1/tokens/create", t.secret, longer); got != http.StatusConflict {
				s.t.Fatalf("%s is short-lived, but a token that outlives it got the status %d", t, got)
			}
		}
	}
}

// adminStatus sends a GET, or a POST if there is a body, and returns the response's status.
func adminStatus(t *testing.T, url, token, body string) int {
	t.Helper()
	method := http.MethodGet
	if body != "" {
		method = http.MethodPost
	}
	req, err := http.NewRequestWithContext(t.Context(), method, url, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	req.Close = true
	req.Header.Set("Authorization", "Bearer "+token)
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	return resp.StatusCode
}
