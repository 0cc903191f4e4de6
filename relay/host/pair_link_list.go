package host

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/agentmbx/agentmbx/relay/host/internal/group"
	"github.com/agentmbx/agentmbx/relay/host/internal/hostdb"
	"github.com/agentmbx/agentmbx/relay/util/display"
)

var errNoLink = errors.New("no such link: see agentmbx pair --list")

// Values of LinkInfo.Kind.
const (
	linkPlain     = "plain"
	linkForGroup  = "group"
	linkToReplace = "replace"
	LinkForJobs   = "jobs"
)

// LinkInfo describes a link that this host has created, without its secrets.
type LinkInfo struct {
	ID        string    `json:"id"`
	Kind      string    `json:"kind"`
	CreatedAt time.Time `json:"created_at"`
	ExpiresAt time.Time `json:"expires_at"`
	Slots     int       `json:"slots"`               // the uses that are left, or how many jobs may run at once
	Jobs      []string  `json:"jobs,omitempty"`      // the names of its jobs that are paired
	Replaces  string    `json:"replaces,omitempty"`  // the name that its host takes over
	InviteID  string    `json:"invite_id,omitempty"` // of the invite in a job link
}

// Links lists the links that can still be used, oldest first. A job link that has expired stays in the
// list for a week, unless it is cancelled.
func (h *Host) Links(ctx context.Context) ([]LinkInfo, error) {
	return h.db.ReadValue(ctx, func(t *hostdb.Tx) ([]LinkInfo, error) {
		p, err := hostdb.LoadPairings(t)
		if err != nil {
			return nil, err
		}
		return listLinks(t, p)
	})
}

func listLinks(t *hostdb.Tx, p *hostdb.Pairings) ([]LinkInfo, error) {
	links := []LinkInfo{}
	for _, o := range p.Offers {
		isJobLink := o.IsForJobs() && !o.Cancelled
		if !isJobLink && !o.IsOpen(t.Now) {
			continue
		}
		i := slices.IndexFunc(links, func(l LinkInfo) bool { return l.ID == o.ID() })
		if i < 0 {
			i, links = len(links), append(links, describeLink(o.PairLink))
		}
		links[i].Slots++
		if job, err := hostdb.JobIn(t, o); err != nil {
			return nil, err
		} else if job != nil {
			links[i].Jobs = append(links[i].Jobs, job.Name)
		}
	}
	return links, nil
}

func describeLink(l hostdb.PairLink) LinkInfo {
	info := LinkInfo{ID: l.ID(), Kind: linkPlain, CreatedAt: time.UnixMilli(l.Saved).UTC(), ExpiresAt: time.UnixMilli(l.Expires).UTC(), Replaces: l.Replaces}
	info.InviteID = l.InviteID
	switch {
	case l.IsForJobs():
		info.Kind = LinkForJobs
	case l.Replaces != "":
		info.Kind = linkToReplace
	case l.IsForNewMember():
		info.Kind = linkForGroup
	}
	return info
}

// CancelLink makes one of [Host.Links] invalid, with any token that was printed with it. Hosts that have
// used it stay paired, and its jobs stay paired until they end.
func (h *Host) CancelLink(ctx context.Context, id string) (cancelled LinkInfo, err error) {
	id = strings.ToLower(id)
	err = h.commitTrust(ctx, func(t *hostdb.Tx, p *hostdb.Pairings, g *group.State) error {
		links, err := listLinks(t, p)
		if err != nil {
			return err
		}
		i := slices.IndexFunc(links, func(l LinkInfo) bool { return l.ID == id })
		if i < 0 {
			return fmt.Errorf("%s: %w", display.Line(id), errNoLink)
		}
		cancelled = links[i]
		cancelLinks(t, p, g, func(l hostdb.PairLink) bool { return l.ID() == id })
		for _, o := range p.Offers {
			if o.ID() == id {
				err = errors.Join(err, hostdb.DeleteToken(t, o.TokenKey))
			}
		}
		return err
	})
	return cancelled, err
}
