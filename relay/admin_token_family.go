package relay

import (
	"slices"
	"strings"
	"time"
)

// A token, an invite and a log entry record only the name of the token that made them. Names are
// reused, so this file uses their times to find out which token that was.

// tokenActor starts the actor of an action that used a token. It is a stored format.
const tokenActor = "token:"

// tokenNameOf returns the name of the token that an actor has used. See [TokenGrant.ActorPrefix].
func tokenNameOf(actor string) (name string, ok bool) {
	rest, hasToken := strings.CutPrefix(actor, tokenActor)
	name, _, hasEnd := strings.Cut(rest, " ")
	return name, hasToken && hasEnd
}

// tokenHistory has the stored tokens of each name, oldest first.
type tokenHistory map[string][]AdminToken

func newTokenHistory(newestFirst []AdminToken) tokenHistory {
	h := tokenHistory{}
	for _, t := range slices.Backward(newestFirst) {
		h[t.Name] = append(h[t.Name], t)
	}
	return h
}

// usedBy returns the tokens that an actor may have used at a time. That is usually one: the last
// that was created with its name by then. If the times leave a doubt, it returns each candidate.
func (h tokenHistory) usedBy(actor string, at time.Time) (list []AdminToken) {
	name, ok := tokenNameOf(actor)
	if !ok {
		return nil
	}
	named := h[name]
	for i, t := range named {
		wasReplaced := i+1 < len(named) && named[i+1].CreatedAt.Before(at)
		hadGivenWay := wasReplaced && t.endedBefore(at) // a merge can leave several active
		if !at.Before(t.CreatedAt) && !hadGivenWay {
			list = append(list, t)
		}
	}
	if len(list) == 0 { // a clock was wrong
		return named
	}
	return list
}

func (t AdminToken) endedBefore(at time.Time) bool {
	isBefore := func(end time.Time) bool { return !end.IsZero() && end.Before(at) }
	return isBefore(t.RevokedAt) || isBefore(t.ExpiresAt)
}

// usedRemovedToken reports whether an actor has used a token that is no longer stored.
func (h tokenHistory) usedRemovedToken(actor string) bool {
	name, ok := tokenNameOf(actor)
	return ok && len(h[name]) == 0
}

// tokenSet is a set of tokens, by their subjects.
type tokenSet map[string]bool

func (s tokenSet) has(t AdminToken) bool { return s[t.subject] }

// reachable returns the tokens in start, and all that next leads to from them.
func reachable(start []AdminToken, next func(AdminToken) []AdminToken) tokenSet {
	found := tokenSet{}
	for queue := slices.Clone(start); len(queue) > 0; queue = queue[1:] {
		if t := queue[0]; !found.has(t) {
			found[t.subject] = true
			queue = append(queue, next(t)...)
		}
	}
	return found
}

// withAncestors returns the tokens in start, and all from which they descend.
func (h tokenHistory) withAncestors(start []AdminToken) tokenSet {
	return reachable(start, func(t AdminToken) []AdminToken { return h.usedBy(t.CreatedBy, t.CreatedAt) })
}

// oldestReplacedBy follows t's renewals back. In a renewal, a token revokes the one that created it.
func (h tokenHistory) oldestReplacedBy(t AdminToken) (oldest AdminToken, ok bool) {
	replaced := reachable([]AdminToken{t}, func(next AdminToken) []AdminToken {
		return selectTokens(h.usedBy(next.CreatedBy, next.CreatedAt), func(creator AdminToken) bool {
			return strings.HasPrefix(creator.RevokedBy, next.ActorPrefix())
		})
	})
	oldest = t
	for _, named := range h {
		for _, earlier := range named {
			if replaced.has(earlier) && earlier.CreatedAt.Before(oldest.CreatedAt) {
				oldest, ok = earlier, true
			}
		}
	}
	return oldest, ok
}

// meantBy returns those that an operator means among some tokens of one name: the active ones, or else
// the newest. It adds any of that name from which they descend, because a thief can replace the stolen token.
func (h tokenHistory) meantBy(named []AdminToken) []AdminToken {
	current := selectTokens(named, AdminToken.isActive)
	if len(current) == 0 {
		current = named[len(named)-1:]
	}
	return selectTokens(h[current[0].Name], h.withAncestors(current).has)
}

// activeFor returns the tokens that an actor may be using now. A merge can leave several of one name.
func (h tokenHistory) activeFor(actor string) []AdminToken {
	name, ok := tokenNameOf(actor)
	if !ok {
		return nil
	}
	return selectTokens(h[name], AdminToken.isActive)
}

func (t AdminToken) isActive() bool { return t.State == TokenActive }

func selectTokens(list []AdminToken, keep func(AdminToken) bool) []AdminToken {
	return slices.DeleteFunc(slices.Clone(list), func(t AdminToken) bool { return !keep(t) })
}

// tokenFamily is some tokens and all that descend from them, also through revoked and expired ones.
type tokenFamily struct {
	history tokenHistory
	members tokenSet
	began   time.Time // when the first was created
}

// familyOf returns the family of founders, which must be oldest first and not empty. It omits the tokens
// in spared, and those that descend from a founder only through them.
func (h tokenHistory) familyOf(founders []AdminToken, spared tokenSet) tokenFamily {
	f := tokenFamily{history: h, began: founders[0].CreatedAt}
	start, children := slices.Clone(founders), map[string][]AdminToken{}
	for _, named := range h {
		for _, t := range named {
			if spared.has(t) {
				continue
			}
			if f.mayHaveLostLink(t.CreatedBy, t.CreatedAt) {
				start = append(start, t)
			}
			for _, parent := range h.usedBy(t.CreatedBy, t.CreatedAt) {
				children[parent.subject] = append(children[parent.subject], t)
			}
		}
	}
	f.members = reachable(start, func(t AdminToken) []AdminToken { return children[t.subject] })
	return f
}

// mayHaveLostLink reports whether an actor has used a removed token that may have been a member.
// Otherwise a thief could hide a token by having its creator pushed out of the list.
func (f tokenFamily) mayHaveLostLink(actor string, at time.Time) bool {
	return f.history.usedRemovedToken(actor) && !at.Before(f.began)
}

// acted reports whether an actor has used a member at a time.
func (f tokenFamily) acted(actor string, at time.Time) bool {
	return f.mayHaveLostLink(actor, at) || slices.ContainsFunc(f.history.usedBy(actor, at), f.members.has)
}
