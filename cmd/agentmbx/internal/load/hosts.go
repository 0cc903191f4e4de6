package load

import (
	"crypto/rand"
	"encoding/hex"
	"fmt"

	"github.com/agentmbx/agentmbx/relay/client"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Host is a temporary host that sends or receives test mail.
type Host struct {
	Name string
	Key  wire.PrivateKey
	Pub  wire.PublicKey
	Text string // Pub in base64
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

// NewHosts returns n hosts, named prefix1, prefix2 and so on.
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

func (h *Host) caller() client.Caller { return client.Caller{Host: h.Name, Key: h.Key} }

// newRunID returns a random ID for a run.
func newRunID() string {
	var b [4]byte
	_, _ = rand.Read(b[:]) // never returns an error
	return hex.EncodeToString(b[:])
}

// hostPrefix returns the prefix of this run's host names.
func (r *loadRun) hostPrefix() string { return "bench-" + r.id + "-" }

// makeHosts creates the hosts' keys and the mail. It does not contact the relay.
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
