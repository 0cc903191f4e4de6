package load

import (
	"crypto/rand"
	"encoding/hex"
	"fmt"

	"github.com/agentmbx/agentmbx/relay/host/relayclient"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Host is one end of the mail.
type Host struct {
	Name string
	Key  wire.PrivateKey
	Pub  wire.PublicKey
	Text string // Pub as requests have it
	Enc  wire.EncPrivateKey
}

// NewHost makes a host with fresh keys.
func NewHost(name string) (*Host, error) {
	key, err := wire.GenerateKey()
	if err != nil {
		return nil, err
	}
	enc, err := wire.GenerateEncKey()
	return &Host{Name: name, Key: key, Pub: key.Public(), Text: key.Public().String(), Enc: enc}, err
}

// NewHosts makes n hosts, prefix1 and on.
func NewHosts(prefix string, n int) ([]*Host, error) {
	list := make([]*Host, n)
	for i := range list {
		h, err := NewHost(fmt.Sprintf("%s%d", prefix, i+1))
		if err != nil {
			return nil, err
		}
		list[i] = h
	}
	return list, nil
}

func (h *Host) caller() relayclient.Caller { return relayclient.Caller{Host: h.Name, Key: h.Key} }

// newRunID is a name that no other run has.
func newRunID() string {
	var b [4]byte
	_, _ = rand.Read(b[:]) // never fails: the runtime ends the process instead
	return hex.EncodeToString(b[:])
}

// hostPrefix begins the name of every host of the run.
func (r *loadRun) hostPrefix() string { return "bench-" + r.id + "-" }

// makeHosts makes the hosts and the mail. Only keys are made: the relay does not
// know them yet.
func (r *loadRun) makeHosts() error {
	from, err := NewHosts(r.hostPrefix()+"s", r.Senders)
	if err != nil {
		return err
	}
	to, err := NewHosts(r.hostPrefix()+"t", r.Targets)
	if err != nil {
		return err
	}
	for i, h := range from {
		r.senders = append(r.senders, &sender{Host: h, next: i % r.Targets, last: map[*target]int64{}})
	}
	for _, h := range to {
		r.targets = append(r.targets, &target{Host: h, items: map[uint64]*item{}, refused: map[uint64]struct{}{}})
	}
	r.mail, err = NewMail(from[0], to[0], r.Size)
	return err
}
