package group

import (
	"slices"
	"time"

	"github.com/agentmbx/agentmbx/relay/util/backoff"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// State is all that a host stores about groups. Its JSON is a stored format, with times in Unix
// milliseconds.
type State struct {
	Own        List                `json:"own,omitzero"`         // of the group whose introducer is this host
	LastSerial int64               `json:"last_serial,omitzero"` // the highest in a link of this host
	RemovedAt  int64               `json:"removed_at,omitzero"`  // when Own last lost a member
	Members    map[int64]*Exchange `json:"members,omitempty"`    // by their serials in Own
	Joined     []*Membership       `json:"joined,omitempty"`

	Peers     string `json:"peers,omitempty"`     // a digest of the peers when they last matched the lists
	Enrolment string `json:"enrolment,omitempty"` // for which the lists were exchanged; "" after a restore
}

// Membership is a group that this host has joined.
type Membership struct {
	Introducer string         `json:"introducer"`
	Key        wire.PublicKey `json:"key"`        // the introducer's, as in the link
	MinNumber  int64          `json:"min_number"` // a list with a lower number is older than the link
	Signed     Signed         `json:"signed,omitzero"`
	List       List           `json:"list,omitzero"`     // the content of Signed
	Applied    []int64        `json:"applied,omitempty"` // the listed serials that have had a peer here, and get no other
	Exchange   Exchange       `json:"exchange"`
}

// Message is the body of the mail between an introducer and a member. It has the newest list
// that its sender holds.
type Message struct {
	Signed
	Request bool `json:"request,omitzero"` // the sender asks for the recipient's list
}

// IsEmpty reports whether this host has no members and is in no group.
func (s *State) IsEmpty() bool { return len(s.Own.Members)+len(s.Joined) == 0 }

// JoinedVia returns the group whose introducer has a name, or nil.
func (s *State) JoinedVia(introducer string) *Membership {
	i := slices.IndexFunc(s.Joined, func(m *Membership) bool { return wire.FoldName(m.Introducer) == wire.FoldName(introducer) })
	if i < 0 {
		return nil
	}
	return s.Joined[i]
}

// Reserve returns the first of n new serials. They follow the clock, so that a restored host
// does not use one again.
func (s *State) Reserve(n int, now int64) (first int64) {
	first = max(now, s.LastSerial+1, s.Own.Number+1)
	s.LastSerial = first + int64(n) - 1
	return first
}

// AnnounceOwn arranges for every member to get this host's list.
func (s *State) AnnounceOwn(now int64) {
	before := s.Members
	s.Members = map[int64]*Exchange{}
	for _, m := range s.Own.Members {
		e := before[m.Serial]
		if e == nil {
			e = &Exchange{}
		}
		e.Request(now)
		s.Members[m.Serial] = e
	}
}

// Expel is like [List.Expel] for this host's list, which then goes even to silent members at once.
func (s *State) Expel(serials ...int64) {
	s.Own.Expel(serials...)
	s.EndHolds()
}

// ExpelDeparted is like Expel for a host that has left. serial is 0 if it is not known.
func (s *State) ExpelDeparted(hostID string, serial int64) {
	if serial != 0 {
		s.Own.Expel(serial)
	}
	s.Own.ExpelName(hostID, serial)
	s.EndHolds()
}

// EndHolds lets the next list go to silent members at once.
func (s *State) EndHolds() {
	for _, e := range s.Members {
		e.HoldUntil = 0
	}
}

// RequestAll arranges for every list to be compared with its partners'.
func (s *State) RequestAll(now int64) {
	if len(s.Own.Members) > 0 {
		s.Own.Number = max(s.Own.Number+1, now) // a response to an earlier list must not count
	}
	s.EndHolds()
	for _, m := range s.Joined {
		m.Exchange.Request(now)
	}
}

// Partner is a host with which this one exchanges a list.
type Partner struct {
	*Exchange
	Name   string
	Group  *Membership // nil if the partner is a member of this host's group
	serial int64       // of such a member
}

// IsUnchanged reports whether earlier is the same partner, with the same message due.
func (p Partner) IsUnchanged(earlier Partner) bool {
	return p.Name == earlier.Name && p.serial == earlier.serial && p.Version == earlier.Version
}

// Partners returns this host's members, and then its introducers.
func (s *State) Partners() (list []Partner) {
	for _, m := range s.Own.Members {
		list = append(list, Partner{s.Members[m.Serial], m.Name, nil, m.Serial})
	}
	for _, m := range s.Joined {
		list = append(list, Partner{&m.Exchange, m.Introducer, m, 0})
	}
	return list
}

// Due returns the partners that should be sent a message now.
func (s *State) Due(now int64) []Partner {
	return slices.DeleteFunc(s.Partners(), func(p Partner) bool { return !p.isDue(now) })
}

// CheckInterval is how often a member compares its list with the introducer's. That covers a
// restore that neither has noticed.
const CheckInterval = 24 * time.Hour

// maxUnanswered is the number of requests without a response after which a partner counts as silent.
const maxUnanswered = 5

// Exchange schedules the messages to one partner. A request is repeated until the two hosts have
// the same list. A response requests nothing, so two hosts that disagree cannot loop.
//
// An introducer stops repeating a list to a silent member, and sends it new lists at growing
// intervals, so that they do not fill its queue. A member never stops: when it returns, its own
// request gets it the current list.
type Exchange struct {
	Version int64 `json:"version"`          // rises when there is something new to send
	Since   int64 `json:"since,omitzero"`   // since when a response is awaited
	NextAt  int64 `json:"next_at,omitzero"` // when to send a request; 0 for never
	Repeats int   `json:"repeats,omitzero"` // requests that the relay has accepted
	Respond bool  `json:"respond,omitzero"` // a response is due

	// Only an introducer uses these.
	Unanswered int   `json:"unanswered,omitzero"` // requests, for any list, since the member's last message
	HoldUntil  int64 `json:"hold_until,omitzero"` // no request is sent earlier

	Failures int    `json:"failures,omitzero"` // consecutive pushes that failed
	RetryAt  int64  `json:"retry_at,omitzero"`
	Fault    string `json:"fault,omitempty"` // the last one's hostdb.Fault
	Problem  string `json:"problem,omitempty"`
}

// hasCome reports whether a time has passed, or was set while the clock was ahead.
func hasCome(at, now int64) bool { return at <= now || at > now+CheckInterval.Milliseconds() }

// IsRequestDue reports whether the next message is a request.
func (e *Exchange) IsRequestDue(now int64) bool {
	return e.NextAt != 0 && hasCome(e.NextAt, now) && hasCome(e.HoldUntil, now)
}

func (e *Exchange) isDue(now int64) bool {
	hasMessage := e.Respond || e.IsRequestDue(now)
	return hasMessage && hasCome(e.RetryAt, now)
}

// Request makes a request due.
func (e *Exchange) Request(now int64) {
	e.Version++
	e.NextAt, e.Repeats, e.RetryAt = now, 0, 0
	if e.Since == 0 {
		e.Since = now
	}
}

// RequestAtStart makes a request due, unless several have had no response. A daemon that keeps
// restarting must not fill its partner's queue.
func (e *Exchange) RequestAtStart(now int64) {
	if e.Repeats < maxUnanswered {
		e.NextAt, e.RetryAt = now, 0
	}
}

// QueueResponse makes a response due.
func (e *Exchange) QueueResponse() {
	e.Version++
	e.Respond, e.RetryAt = true, 0
}

// Agree records that the partner has the same list. The next request is due at nextAt.
func (e *Exchange) Agree(nextAt int64) {
	*e = Exchange{Version: e.Version + 1, NextAt: nextAt, Respond: e.Respond}
}

// RecordReport records a message from a member, which is therefore not silent.
func (e *Exchange) RecordReport(now int64) {
	e.Unanswered, e.HoldUntil = 0, 0
	if e.Since != 0 && e.NextAt == 0 {
		e.NextAt = now
	}
}

// RecordSent records that the relay has accepted a message.
func (p Partner) RecordSent(wasRequest bool, now int64) {
	p.recordSent(wasRequest, now)
	if !wasRequest || p.Group != nil {
		return
	}
	p.Unanswered++
	if p.Unanswered < maxUnanswered {
		return
	}
	p.HoldUntil = now + backoff.Double(time.Minute, CheckInterval, p.Unanswered-maxUnanswered).Milliseconds()
	if p.Repeats >= maxUnanswered {
		p.NextAt = 0
	}
}

func (e *Exchange) recordSent(wasRequest bool, now int64) {
	*e = Exchange{Version: e.Version, Since: e.Since, NextAt: e.NextAt, Repeats: e.Repeats, Unanswered: e.Unanswered, HoldUntil: e.HoldUntil}
	if !wasRequest {
		return
	}
	e.NextAt = now + backoff.Double(time.Hour, CheckInterval, e.Repeats).Milliseconds()
	e.Repeats++
	if e.Since == 0 {
		e.Since = now
	}
}

// RecordFailure records that the relay has not accepted a message.
func (e *Exchange) RecordFailure(fault, problem string, retryAt int64) {
	e.Failures++
	e.Fault, e.Problem, e.RetryAt = fault, problem, retryAt
}
