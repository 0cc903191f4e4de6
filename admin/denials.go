package admin

import (
	"context"
	"errors"

	"github.com/agentmbx/agentmbx/relay/store"
)

const listDenials = "denials"

// Denials implements [Service].
func (l *Local) Denials(ctx context.Context, f DenialFilter) (page Page[Denial], err error) {
	if f.HostFP, err = parseDenialSubject(f.HostFP, f.ClientID); err != nil {
		return page, err
	}
	return readList(ctx, l, f.Paging, listDenials, func(v *snapshot) rowSource[store.Denial, Denial] {
		return rowSource[store.Denial, Denial]{
			read: func(after cursor, each func(store.Denial) bool) error {
				if !after.atStart() && after.N == 0 { // no ID is below 0, and the store would restart the list
					return nil
				}
				return v.Denials(f.HostFP, after.N, each)
			},
			render: func(d store.Denial) (Denial, bool, error) {
				view := v.denialView(d)
				return view, (f.All || view.InForce) && (f.ClientID == "" || f.ClientID == d.ClientID), nil
			},
			cursorOf: func(d store.Denial) cursor { return cursor{List: listDenials, N: d.ID} },
		}
	})
}

// isInForce reports whether a denial has not yet expired.
func (v *snapshot) isInForce(d store.Denial) bool { return d.Until.IsZero() || d.Until.After(v.now) }

func (v *snapshot) denialView(d store.Denial) Denial { return newDenial(d, v.isInForce(d)) }

func newDenial(d store.Denial, inForce bool) Denial {
	return Denial{ID: d.ID, HostFP: d.HostFP, ClientID: d.ClientID, Reason: d.Reason, Source: d.Source, AddedAt: d.AddedAt, Until: d.Until, InForce: inForce}
}

// activeDenial returns the newest denial in force that names the host, its credential or
// both. It returns nil if there is none.
func (v *snapshot) activeDenial(fp, clientID string) (last *Denial, err error) {
	// Most hosts are not denied, which a single read can establish.
	if _, err := v.Denied(fp, clientID, v.now); errors.Is(err, store.ErrNotFound) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	names := [][2]string{{fp, ""}}
	if clientID != "" {
		names = append(names, [2]string{fp, clientID}, [2]string{"", clientID})
	}
	for _, n := range names {
		examined := 0
		err := v.DenialsNaming(n[0], n[1], func(d store.Denial) bool {
			newer := last == nil || d.ID > last.ID
			if newer && v.isInForce(d) {
				view := v.denialView(d)
				last = &view
				return false
			}
			examined++
			return newer && examined < MaxLook
		})
		if err != nil {
			return nil, err
		}
	}
	return last, nil
}
