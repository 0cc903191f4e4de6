package host

import (
	"fmt"
	"strings"
	"testing"

	"github.com/agentmbx/agentmbx/relay/util/testkit"
)

// damageFact replaces the value of the one fact that matches a pattern.
func (h *testHost) damageFact(pattern, value string) {
	h.w.t.Helper()
	testkit.Equal(h.w.t, "damaged facts", h.sql("UPDATE facts SET value = ? WHERE name GLOB ?", value, pattern), 1)
}

func (h *testHost) doctorMentions(text string) bool {
	return strings.Contains(fmt.Sprint(h.doctor()), text)
}

//test:slow
func TestMalformedRecordsDoNotSaveARemovedMember(t *testing.T) {
	leave := func(home, ann, bob *testHost) {
		testkit.Must(bob.Leave(bob.w.t.Context(), false))
		runRounds(home, ann)
	}
	for name, damage := range map[string]func(home, ann, bob *testHost){
		"origin": func(_, ann, _ *testHost) { ann.damageFact("origin bob", "{}") },
		"origin, and it leaves": func(home, ann, bob *testHost) {
			ann.damageFact("origin bob", "null")
			leave(home, ann, bob)
		},
		"former peer": func(home, ann, bob *testHost) {
			leave(home, ann, bob)
			ann.damageFact("former peer bob", "{}")
		},
	} {
		t.Run(name, func(t *testing.T) {
			home, ann, bob := newGroup(t)
			task := bob.assign(ann)
			damage(home, ann, bob)
			home.remove(bob)
			runRounds(home, ann)
			ann.wantPeers(home)
			ann.wantWithheld(task)
		})
	}
}

func TestRemovalClearsAMalformedRecord(t *testing.T) {
	_, ann, bob := newGroup(t)
	for _, fact := range []string{"origin bob", "former peer bob"} {
		ann.damageFact(fact, "null")
		testkit.Equal(t, "doctor reports "+fact, ann.doctorMentions("malformed record"), true)
		ann.remove(bob)
		testkit.Equal(t, "doctor reports it afterwards", ann.doctorMentions("malformed record"), false)
	}
}

func TestMalformedExclusionKeepsAHostOut(t *testing.T) {
	home, ann, bob := newGroup(t)
	ann.remove(bob)
	ann.damageFact("excluded *", "null")
	home.remove(bob)
	runRounds(home, ann)
	home.introduce(bob)
	runRounds(home, ann)
	ann.wantPeers(home)
}

func TestMalformedGroupsAreNotForgotten(t *testing.T) {
	_, ann, _ := newGroup(t)
	restore := ann.snapshot()
	for _, value := range []string{"null", "{}", `{"joined":[null]}`, `{"joined":[{}]}`} {
		ann.damageFact("groups", value)
		testkit.ErrorIs(t, "a round with "+value, errorOf(ann.Once(t.Context())), ErrDamagedDB)
		testkit.Equal(t, "doctor reports "+value, ann.doctorMentions("host.db is damaged"), true)
	}
	restore()
	testkit.Equal(t, "groups after a restore", len(ann.groups().Joined), 1)
}
